"""What the scripts of tests/ and benches/cluster/ share."""
