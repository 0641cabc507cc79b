//! Finds a bulk operation on the other nodes. The query and its results are JSON that only the server reads.

use crate::admin::Cluster;
use crate::admin::status::{Answer, Request};

impl Cluster {
    pub(super) async fn find_operation_elsewhere(&self, query: String) -> Vec<String> {
        let mut found = Vec::new();
        for (_, answer) in self.ask_all(Request::Operation(query)).await {
            if let Answer::Operation(Some(operation)) = answer {
                found.push(operation);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::status::encode;

    #[test]
    fn the_bytes_are_frozen() {
        assert_eq!(*encode(&Request::Operation("a".into())), [1, 17, 1, b'a']);
        assert_eq!(*encode(&Answer::Operation(Some("a".into()))), [1, 17, 1, 1, b'a']);
    }
}
