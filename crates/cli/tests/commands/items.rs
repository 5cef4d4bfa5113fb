//! Items are found and deleted by the command line.

use crate::program::{Dynamokv, exit};
use crate::support::{TestNode, cluster, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_customer_is_found_and_erased_with_all_orders() {
    let nodes = cluster(3).await;
    for node in &nodes {
        let shell = Dynamokv::through([node.address()]);
        let lists = async || exit(&shell.run(&["keys", "--items"]).await) == 0;
        eventually("partition keys are listed", lists).await;
    }
    let shell = Dynamokv::through(nodes.iter().map(TestNode::address));
    shell.text(&["put", "ada", "profile"]).await;
    for order in ["1", "2", "3"] {
        shell.text(&["put", "ada", "--sort", order, "tea"]).await;
    }
    let delete = ["delete", "ada"].as_slice();
    for (args, code) in [(delete, 0), (delete, 6)] {
        let output = shell.run(args).await;
        let names_items = String::from_utf8_lossy(&output.stderr).contains("--items");
        assert_eq!((exit(&output), names_items), (code, true), "{output:?}");
    }
    assert_eq!(shell.text(&["keys"]).await, "ada\n");
    assert_eq!(shell.text(&["keys", "--items"]).await, "ada\n");

    let wrong: [&[&str]; 4] = [
        &["--items", "--to", ""],
        &["--items", "--sort", "1"],
        &["--to", "2"],
        &["--to", "2", "--sort", "1"],
    ];
    for options in wrong {
        let output = shell.run(&[delete, options].concat()).await;
        assert_eq!(exit(&output), 2, "{output:?}");
    }
    let swapped = ["range", "ada", "--reverse", "--from", "3", "--to", "1"];
    let conditional = ["put", "ada", "--sort", "1", "tea", "--if-version", "0"];
    for (args, advice) in [(swapped, "swap them"), (conditional, "takes no condition")] {
        let output = shell.run(&args).await;
        let is_advised = String::from_utf8_lossy(&output.stderr).contains(advice);
        assert_eq!((exit(&output), is_advised), (2, true), "{output:?}");
    }

    shell.text(&["delete", "ada", "--items", "--to", "3"]).await;
    assert_eq!(shell.text(&["range", "ada"]).await, "3  tea\n");
    shell.text(&["delete", "ada", "--items"]).await;
    assert_eq!(
        shell.json(&["delete", "ada", "--items"]).await["deleted"],
        0
    );
    assert_eq!(shell.text(&["keys", "--items"]).await, "");
}
