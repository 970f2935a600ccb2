//! Records for tests. Each write is the first of the node with its name.

use bytes::Bytes;

use super::{Actor, Dot, Record, Sibling, Value, VersionVector};
use crate::{clock::Hlc, id::NodeId};

pub fn delete(name: &str, hlc: u64) -> Sibling {
    let node = NodeId::new(name).expect("valid");
    let actor = Actor { node, epoch: 1 };
    Sibling::new(Dot { actor, counter: 1 }, Hlc(hlc), None)
}

pub fn put(name: &str, hlc: u64) -> Sibling {
    let value = Some(Value::Raw(Bytes::from_static(b"v")));
    Sibling {
        value,
        ..delete(name, hlc)
    }
}

pub fn alone(write: Sibling) -> Record {
    Record::after_write(&Record::default(), &VersionVector::default(), write)
}

pub fn elected(base: &Record, write: Sibling) -> Record {
    let anchor = base.winner().map(Sibling::anchor_for_next);
    Record::after_write(base, &base.clock, Sibling { anchor, ..write })
}

pub fn winner(record: &Record) -> &str {
    record.winner().expect("a sibling").dot.actor.node.as_str()
}
