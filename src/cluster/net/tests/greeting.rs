//! Tests of nodes that do not serve yet: their answers on the peer port, and what they learn from callers.

use super::*;
use crate::net::greeter::{Greeter, Greeting, Peer};

fn greeting(node: NodeId) -> Greeting {
    Greeting::new(
        (node, key(node)),
        None,
        secret(SECRET),
        Arc::new(SystemEntropy::default()),
        Arc::<Memory>::default(),
    )
}

#[tokio::test(start_paused = true)]
async fn a_waiting_node_answers_handshakes_and_learns_of_callers() {
    let net = MemoryNet::default();
    let (one, two) = (greeting(1), greeting(2));
    let greeter = Greeter::start(net.listen(address(1)), one.clone());
    let waits = Peer {
        node: 1,
        cluster: None,
        is_founding: false,
        seen: Progress::default(),
    };
    assert_eq!(two.ask(&net, address(1)).await, Ok(waits));
    one.set_founding(true);
    let founds = Peer {
        is_founding: true,
        ..waits
    };
    assert_eq!(two.ask(&net, address(1)).await, Ok(founds));
    assert_eq!(one.called(), None, "a node without a cluster is not a member");
    // A member calls, because it takes this node for one that it knows.
    let refusal = initiate_as(&net, hello(7, 1)).await;
    assert_eq!(refusal, Some(HelloRefusal::Starting));
    // The caller has sent its proof, which is still on the way.
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(one.called(), Some((CLUSTER, address(1))));
    one.set_cluster(CLUSTER);
    let found = two.ask(&net, address(1)).await.expect("it answers");
    assert_eq!(found.cluster, Some(CLUSTER));
    // The listener is returned for the server.
    let listener = greeter.end().await;
    assert!(listener.is_some());
    assert_eq!(two.ask(&net, address(1)).await, Err(HelloRefusal::Deadline));
    assert!(two.ask(&net, address(9)).await.is_err(), "no node listens there");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_node_notices_a_caller_with_another_secret() {
    let (net, waiting) = (MemoryNet::default(), greeting(1));
    let _greeter = Greeter::start(net.listen(address(1)), waiting.clone());
    greeting(2).ask(&net, address(1)).await.expect("it answers");
    assert_eq!(waiting.stranger(), None);
    let member = Node {
        secret: "the secret of an older cluster".into(),
        ..Node::new(&net, 3)
    };
    assert!(member.start().call(1, "who").await.is_err());
    assert!(waiting.stranger().is_some());
}

async fn initiate_as(net: &MemoryNet, own: Hello) -> Option<HelloRefusal> {
    let mut stream = net.connect(address(own.to)).expect("a node listens there");
    let session = initiate(&mut stream, &own, &credentials(own.node, &secret(SECRET))).await;
    session.err()
}

#[tokio::test(start_paused = true)]
async fn a_member_tells_a_waiting_node_its_cluster() {
    let net = MemoryNet::default();
    let _member = Node::new(&net, 1).start();
    let found = greeting(2).ask(&net, address(1)).await.expect("it answers");
    assert_eq!((found.node, found.cluster), (1, Some(CLUSTER)));
    let stranger = Greeting::new(
        (3, key(3)),
        None,
        secret("another secret of this test"),
        Arc::new(SystemEntropy::default()),
        Arc::<Memory>::default(),
    );
    assert_eq!(stranger.ask(&net, address(1)).await, Err(HelloRefusal::Secret));
}
