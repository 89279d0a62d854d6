//! Tests of TLS compatibility between nodes, and of when the token is sent in plaintext.

use super::*;

async fn node(number: u128, tls: Option<Arc<Tls>>) -> Running {
    start(Identity { tls, ..identity(number) }, quick(), &Peer::new(Manner::Echo)).await
}

/// Starts two nodes and waits until each has connected to the other.
async fn meet(one: Option<Arc<Tls>>, two: Option<Arc<Tls>>) -> (Running, Running) {
    let (mut one, mut two) = (node(1, one).await, node(2, two).await);
    connect(&one.0, 2, two.0.address());
    connect(&two.0, 1, one.0.address());
    wait_for(&mut one.1, Event::Seen(TWO)).await;
    wait_for(&mut two.1, Event::Seen(NodeId(1))).await;
    (one, two)
}

/// Returns the refusal that a join request from the first node to the second gets.
async fn first_refusal(one: Option<Arc<Tls>>, two: Option<Arc<Tls>>) -> (Refusal, String) {
    let two = node(2, two).await;
    let address = two.0.address().to_string();
    let asking = JoinIdentity { tls: one, ..join_identity(1, SECRET) };
    match join(&address, &asking, "please".into(), &Bounds::default(), LONG).await {
        Err(Error::Join { reason: Some(reason), why, .. }) => (reason, why),
        other => panic!("{other:?}"),
    }
}

fn with(fallback: Fallback) -> Option<Arc<Tls>> {
    Some(Arc::new(Tls::new(credentials(SECRET, None, 0), fallback)))
}

#[tokio::test]
async fn a_token_is_changed_by_way_of_nodes_that_know_both() {
    let knows = |token, previous| encrypted(credentials(token, previous, 0));
    meet(knows(1, None), knows(2, Some(1))).await;
    meet(knows(2, Some(1)), knows(2, None)).await;
    assert_eq!(first_refusal(knows(1, None), knows(2, None)).await.0, Refusal::Token);
}

#[tokio::test]
async fn a_certificate_of_another_time_is_refused_and_the_next_one_fits_both_clocks() {
    let ahead = |days| encrypted(credentials(SECRET, None, days));
    let (reason, why) = first_refusal(ahead(0), ahead(-2)).await;
    assert!(reason == Refusal::Expired && why.contains("expired on Dec 31"), "{why}");
    // An offset of -20,454 days sets the second clock to 1970-01-01.
    for days in [365, -20_454] {
        meet(ahead(0), ahead(days)).await;
    }
}

#[tokio::test]
async fn a_peer_is_called_in_clear_only_while_it_calls_in_clear() {
    let tls = with(Fallback::Proven).unwrap();
    let (mut new, old) = (node(1, Some(tls.clone())).await, node(2, None).await);
    connect(&new.0, 2, old.0.address());
    // The node without TLS counts each TLS attempt as garbage.
    until(|| old.0.counters().snapshot().refused[Refusal::Garbage as usize] > 12).await;
    while let Ok(event) = new.1.try_recv() {
        assert_eq!(event, Event::Lost(TWO));
    }
    connect(&old.0, 1, new.0.address());
    wait_for(&mut new.1, Event::Seen(TWO)).await;
    until(|| tls.peers_in_clear() == [TWO]).await;
    old.0.stop().await;
    until(|| tls.peers_in_clear().is_empty()).await;
}

#[tokio::test]
async fn a_node_that_requires_tls_says_so() {
    assert_eq!(first_refusal(None, with(Fallback::Never)).await.0, Refusal::Unencrypted);
}

#[tokio::test]
async fn only_a_token_that_may_be_older_than_tls_joins_in_clear() {
    let chosen = Token::new("0123456789abcdef0123456789abcdef").unwrap();
    for (token, fallback, joins) in [
        (token(SECRET), Fallback::Proven, false),
        (token(SECRET), Fallback::Always, true),
        (chosen.clone(), Fallback::Proven, true),
        (chosen, Fallback::Never, false),
    ] {
        let old = Identity { token: Some(token.clone()), tls: None, ..identity(2) };
        let (old, _events) = start(old, Bounds::default(), &Peer::new(Manner::Echo)).await;
        let asking = JoinIdentity { token: Some(token), tls: with(fallback), ..join_identity(1, SECRET) };
        match join(&old.address().to_string(), &asking, "please".into(), &Bounds::default(), LONG).await {
            Ok(_) => assert!(joins, "{fallback:?}"),
            Err(error) => assert!(!joins && error.to_string().contains("does not speak TLS"), "{error}"),
        }
    }
}

#[tokio::test]
async fn a_member_does_not_offer_its_token_to_an_address_that_it_once_joined() {
    let tls = with(Fallback::Proven);
    let (_member, other) = (node(1, tls.clone()).await, node(2, None).await);
    let asking = JoinIdentity { token: Token::new("chosen"), tls, ..join_identity(1, SECRET) };
    let asked =
        join(&other.0.address().to_string(), &asking, "please".into(), &Bounds::default(), LONG).await;
    let error = asked.unwrap_err().to_string();
    assert!(error.contains("does not speak TLS; check that this is its cluster port"), "{error}");
}
