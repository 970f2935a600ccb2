//! Events whose subject is this node.

use ringmaster_shared::event::EventCode;

use crate::Node;

impl Node {
    pub(crate) fn info(&self, code: EventCode, message: String) {
        self.events.info(code, Some(&self.facts.id), message);
    }

    pub(crate) fn warn(&self, code: EventCode, message: String) {
        self.events.warn(code, Some(&self.facts.id), message);
    }

    pub(crate) fn error(&self, code: EventCode, message: String) {
        self.events.error(code, Some(&self.facts.id), message);
    }
}
