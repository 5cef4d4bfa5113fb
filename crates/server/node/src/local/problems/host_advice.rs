//! The advice on problems for a program that embeds the node (its *host*). Such a program has
//! methods, and no command line. A *copy* in these texts is one running instance of it.

use super::Kind;

/// Returns the advice in place of that for operators, if that names a command or a flag.
pub(super) fn of(kind: Kind) -> Option<&'static str> {
    Some(match kind {
        Kind::NoCluster => {
            "give all copies the same seeds and `NodeBuilder::expect`, and start that many. The \
             seeds must also list the copies that are not ready yet"
        }
        Kind::AddressTaken | Kind::Displaced => {
            "if the data of NODE still exists, start a copy on it. If it is lost, call \
             `Node::remove`; `NodeBuilder::remove_after` does that when it is safe"
        }
        Kind::Joining | Kind::Pending => "`Node::problems` of a member tells what it waits for",
        Kind::Leaving | Kind::Refill => {
            "keep this copy running; start the members that are down, or call `Node::remove` for \
             those that are permanently lost"
        }
        Kind::DiskFailed => "check the disk (`dmesg`), and call `Node::recover` once the node ends",
        Kind::Reads | Kind::HashTrees => "check the disk (`dmesg`), and replace this copy",
        Kind::Damage => {
            "the other replicas repair these records automatically; if it happens again, replace \
             this copy and its disk"
        }
        Kind::Lost => "write or delete each key, or restore a backup; the log names all keys",
        Kind::LinearizableLoss => {
            "check your locks and counters, then call `Node::accept_linearizable_loss`; keys on \
             lost or copied disks are unavailable until you do"
        }
        Kind::Zone => "correct the setting, or replace this copy by one with an empty directory",
        Kind::Transfers | Kind::Strays | Kind::Exchange | Kind::Hints => {
            "look at `Node::problems` of this copy and of the others"
        }
        Kind::Removal => {
            "let it run again with its data, or mend the network. Only if it is permanently lost, \
             call `Node::remove`, or `Node::remove_without_majority` if that is refused. For copies \
             in memory, `NodeBuilder::remove_without_majority` accepts such losses beforehand"
        }
        Kind::Change => {
            "if it is up, mend the problems that it reports, such as a full disk. If it is down, \
             start it again, or call `Node::remove` if it is permanently lost"
        }
        Kind::Down | Kind::HintRanges | Kind::Deletes => {
            "start NODE again if it is down. If it is permanently lost, call `Node::remove`; \
             `NodeBuilder::remove_after` does that when it is safe"
        }
        Kind::Migration => "start it with this release, or call `Node::remove` if it is lost",
        Kind::Unreached => {
            "set `NodeBuilder::advertise` on it if other machines cannot reach that address; \
             otherwise check the network between the copies"
        }
        Kind::IdConflict => "stop the copy that runs on a duplicate of the other's directory",
        Kind::ChangeSpace => "enlarge that disk",
        Kind::Worker => "the log has its errors; the node retries the work automatically",
        Kind::Creation => "start the members that are down",
        Kind::Copies => "start more copies",
        Kind::SingleCopy => "call `Node::set_replicas`; until then, a lost copy loses its keys",
        Kind::Siblings => "write with the context of the last read, as `Client::put` does",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_told_of_commands_only_for_what_commands_have_caused() {
        let names_command = |kind: &Kind| {
            let advice = of(*kind).unwrap_or(kind.help());
            advice.contains("`dynamokv ") || advice.contains("`--")
        };
        let kinds = Vec::from_iter(Kind::ALL.iter().copied().filter(names_command));
        assert_eq!(kinds, [Kind::Token, Kind::LateKeys, Kind::Restore]);
    }
}
