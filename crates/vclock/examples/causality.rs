//! Prints the examples of `docs/internals/causality.md`, computed with this crate: `cargo run -p
//! dynamokv-vclock --example causality`

use std::collections::BTreeSet;
use std::fmt::{self, Display, Write};

use dynamokv_vclock::{CausalContext, Dot, Epoch, Siblings, VersionVector, issue_dot};

fn main() -> fmt::Result {
    for (title, picture) in pictures()? {
        println!("== {title}\n\n{picture}");
    }
    Ok(())
}

/// Returns each example with its title, in the order of the page.
pub(crate) fn pictures() -> Result<Vec<(&'static str, String)>, fmt::Error> {
    Ok(vec![
        ("An entry a server: a write is lost", lost_write()?),
        ("An entry a client: the clock grows", growing_clock()?),
        (
            "An entry a server, cautiously: siblings explode",
            explosion()?,
        ),
        ("Dots: each value under its own name", dots()?),
        ("Deltas: any order, gaps, repetition", deltas()?),
        (
            "A forgetful node without epochs",
            forgetful_without_epochs()?,
        ),
        ("A forgetful node with epochs", forgetful_with_epochs()?),
    ])
}

/// Two clients have seen nothing, and the server counts both writes in its own entry.
fn lost_write() -> Result<String, fmt::Error> {
    let mut out = String::new();
    let mut server = VersionVector::new();
    let mut clocks = Vec::new();
    for (client, value) in [("ann", "milk"), ("bob", "eggs")] {
        server.increment(1_u64);
        clocks.push(server.clone());
        writeln!(
            out,
            "{client} has seen {{}}, puts {value:?}; node 1 stamps it {server}"
        )?;
    }
    let verdict = if clocks[0] < clocks[1] {
        "before"
    } else {
        "concurrent with"
    };
    writeln!(
        out,
        "{} is {verdict} {}: \"milk\" is dropped as older, though bob never saw it",
        clocks[0], clocks[1],
    )?;
    Ok(out)
}

/// Each client has its own entry: nothing is lost, and no entry can ever be removed.
fn growing_clock() -> Result<String, fmt::Error> {
    let mut out = String::from("clients   entries a client each   entries by dots (3 nodes)\n");
    for clients in [10_u64, 100, 1_000] {
        let mut by_client = VersionVector::new();
        let mut by_node = VersionVector::new();
        for client in 0..clients {
            by_client.increment(client);
            by_node.increment(client % 3);
        }
        let size = |clock: &VersionVector<u64>| {
            let mut bytes = Vec::new();
            clock.encode(&mut bytes);
            format!("{:>5} = {:>4} bytes", clock.len(), bytes.len())
        };
        let grown = size(&by_client);
        let small = size(&by_node);
        writeln!(out, "{clients:>7}   {grown:>21}   {small:>25}")?;
    }
    Ok(out)
}

/// Two clients take turns, and each passes the context of its own last response. A server that has
/// one clock for the whole set of siblings cannot tell which of them a client has seen.
fn explosion() -> Result<String, fmt::Error> {
    let mut out =
        String::from("puts   siblings under one clock                   siblings under dots\n");
    let mut clock = VersionVector::<u64>::new();
    let mut stamped = 0;
    let mut dotted = Siblings::<usize, u64>::new();
    let mut seen = [VersionVector::new(), VersionVector::new()];
    let mut contexts = [CausalContext::new(), CausalContext::new()];
    for put in 1..=32 {
        let client = put % 2;
        // With one clock, either all siblings were seen, or all must stay.
        stamped = if seen[client] >= clock {
            1
        } else {
            stamped + 1
        };
        clock.increment(1);
        seen[client] = clock.clone();
        // With dots, the siblings that the client has seen go, whatever else is there.
        let Some(dot) = dotted.context().vector().next_dot(1) else {
            break;
        };
        let delta = Siblings::delta(dot, put, &contexts[client]);
        contexts[client] = delta.context().clone();
        dotted.join(delta);
        if usize::is_power_of_two(put) {
            let bar = |length| "#".repeat(length);
            writeln!(
                out,
                "{put:>4}   {stamped:>2} {:<38} {:>2} {}",
                bar(stamped),
                dotted.len(),
                bar(dotted.len()),
            )?;
        }
    }
    Ok(out)
}

/// The lost write again, and a write that has seen one of two siblings.
fn dots() -> Result<String, fmt::Error> {
    let mut out = String::new();
    let mut node = Siblings::<&str, u64>::new();
    let mut put = |client, value, seen: &CausalContext<u64>| {
        let dot = Dot::new(1, node.context().vector().get(&1) + 1);
        let delta = Siblings::delta(dot, value, seen);
        node.join_ref(&delta);
        writeln!(
            out,
            "{client} has seen {seen}, puts {value:?}; node 1 names it {dot}"
        )?;
        writeln!(out, "    node 1 holds {}", shown(&node))?;
        Ok::<_, fmt::Error>(delta.context().clone())
    };
    let anns = put("ann", "milk", &CausalContext::new())?;
    put("bob", "eggs", &CausalContext::new())?;
    put("ann", "milk, tea", &anns)?;
    Ok(out)
}

/// The writes of the last example as deltas, sent to another node.
fn deltas() -> Result<String, fmt::Error> {
    let mut out = String::new();
    let nothing = CausalContext::new();
    let milk = Siblings::delta(Dot::new(1_u64, 1), "milk", &nothing);
    let eggs = Siblings::delta(Dot::new(1, 2), "eggs", &nothing);
    let tea = Siblings::delta(Dot::new(1, 3), "milk, tea", milk.context());
    let mut node = Siblings::new();
    for (how, delta) in [
        ("first", &tea),
        ("then", &eggs),
        ("again", &eggs),
        ("late", &milk),
    ] {
        let changed = if node.join_ref(delta) {
            ""
        } else {
            " (nothing new)"
        };
        writeln!(out, "{how:>5} {}", shown(delta))?;
        writeln!(out, "      node 2 holds {}{changed}", shown(&node))?;
    }
    Ok(out)
}

/// A dot is sent to another node. Then this node crashes before its disk has the dot, and counts
/// from 1 again.
fn forgetful_without_epochs() -> Result<String, fmt::Error> {
    let mut out = String::new();
    let nothing = CausalContext::new();
    let first = Siblings::delta(Dot::new(1_u64, 1), "milk", &nothing);
    let mut other = first.clone();
    writeln!(
        out,
        "node 1 names \"milk\" 1@1; node 2 holds {}",
        shown(&other)
    )?;
    writeln!(out, "node 1 crashes, forgets, and starts again")?;
    let second = Siblings::delta(Dot::new(1, 1), "eggs", &nothing);
    let taken = if other.join_ref(&second) {
        "takes"
    } else {
        "refuses"
    };
    writeln!(
        out,
        "node 1 names \"eggs\" 1@1; node 2 {taken} it: it knows 1@1"
    )?;
    writeln!(out, "node 1 holds {}", shown(&second))?;
    writeln!(out, "node 2 holds {}: they never agree", shown(&other))?;
    Ok(out)
}

/// The same, with a new epoch whenever a node has no position for the key.
fn forgetful_with_epochs() -> Result<String, fmt::Error> {
    let mut out = String::new();
    let nothing = CausalContext::new();
    // Epochs come from a counter that is durable before they are used.
    let mut epochs = (1..).map(Epoch);
    let mut fresh = || Ok::<_, !>(epochs.next().unwrap_or_default());
    let Ok((dot, _)) = issue_dot(1, None, &nothing, &nothing, &mut fresh);
    let first = Siblings::delta(dot, "milk", &nothing);
    let mut other = first.clone();
    writeln!(
        out,
        "node 1 names \"milk\" {}; node 2 holds it",
        short(&dot)
    )?;
    writeln!(out, "node 1 crashes, forgets, and starts again")?;
    let Ok((dot, _)) = issue_dot(1, None, &nothing, &nothing, &mut fresh);
    let second = Siblings::delta(dot, "eggs", &nothing);
    writeln!(out, "node 1 names \"eggs\" {}: another name", short(&dot))?;
    other.join_ref(&second);
    let mut node = second;
    node.join(first);
    let held: BTreeSet<String> = [&node, &other]
        .map(|state| {
            let values = state
                .values()
                .map(|(dot, value)| format!("{} {value:?}", short(dot)));
            values.collect::<Vec<_>>().join(", ")
        })
        .into();
    for held in held {
        writeln!(out, "both nodes hold {held}")?;
    }
    Ok(out)
}

/// Formats the values with their dots, and the context.
fn shown(state: &Siblings<&str, u64>) -> String {
    let values = state
        .values()
        .map(|(dot, value)| format!("{dot} {value:?}"));
    let values = values.collect::<Vec<_>>().join(", ");
    format!("{values}, context {}", state.context())
}

/// Formats a dot with few digits.
fn short(dot: &Dot) -> impl Display {
    format!("{}.{}@{}", dot.actor.node, dot.actor.epoch, dot.counter)
}
