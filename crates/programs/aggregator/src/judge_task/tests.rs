use swimlet_protocol::MemberKey;
use tokio::sync::oneshot;

use super::*;

#[tokio::test]
async fn a_busy_channel_does_not_starve_the_others() {
    const EACH: usize = 200;
    let (kube, mut kube_events) = mpsc::channel(EACH);
    let (member, mut member_events) = mpsc::channel(EACH);
    let (query_sender, mut queries) = mpsc::channel(EACH);
    for _ in 0..EACH {
        kube.try_send(JudgeInput::NodesListed).unwrap();
        let by = MemberKey(1);
        member.try_send(MemberEvent::Refused { by }).unwrap();
        let (reply, _) = oneshot::channel();
        query_sender
            .try_send(JudgeQuery::Verdicts(reply))
            .ok()
            .unwrap();
    }
    let (mut inputs, mut events, mut queried) = (0, 0, 0);
    for _ in 0..EACH {
        match receive(&mut kube_events, &mut member_events, &mut queries).await {
            Next::Input(AggregatorInput::Client(_)) => inputs += 1,
            Next::Input(AggregatorInput::Member(_)) => events += 1,
            Next::Query(_) => queried += 1,
            _ => unreachable!("nothing else was sent"),
        }
    }
    assert!(
        inputs > 0 && events > 0 && queried > 0,
        "{inputs} {events} {queried}"
    );
}

#[test]
fn a_full_member_queue_drops_and_counts_new_inputs() {
    let subject = MemberKey(1);
    let mut queue = MemberQueue::default();
    assert!(queue.is_empty());
    for _ in 0..MEMBER_QUEUE_MAX + 3 {
        queue.push(MemberInput::Observers { subject });
    }
    assert_eq!((queue.waiting.len(), queue.dropped), (MEMBER_QUEUE_MAX, 3));
}
