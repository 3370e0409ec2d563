//! Production agents and three aggregators, with the fake API server on separate threads.

use std::time::Duration;

use crate::swarm::{Plan, Server, Subject, Swarm, WAVE};
use swimlet_peer_host::{Cluster, News, Order, Teller};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::sleep;

/// How often membership changes are polled, which is the resolution of the figures.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How often all members are queried while the mesh forms. Each query costs them CPU time.
const ASK_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn run(
    cluster: &Cluster,
    beside: Handle,
    teller: Teller,
    mut orders: mpsc::Receiver<Order>,
) -> anyhow::Result<()> {
    let mut swarm = Swarm::start(Plan {
        nodes: cluster.members,
        beside,
        noting: true,
        server: Server::Fake,
        threads_per_core: 1,
    })
    .await?;
    swarm.add_in_waves(cluster.members, WAVE, drop).await?;
    while !is_ready(&swarm).await {
        swarm.held();
        sleep(ASK_EVERY).await;
    }
    sleep(swarm.detection()).await;
    swarm.held();
    teller.tell(News::Formed);
    loop {
        tokio::select! {
            order = orders.recv() => match order {
                Some(order) => obey(&mut swarm, teller, order).await?,
                None => return Ok(()),
            },
            () = sleep(LOOK_EVERY) => {}
        }
        for held in swarm.held() {
            teller.held(held.by, held.about, held.down);
        }
        for mark in swarm.changes().into_iter().filter(|it| it.is_mark) {
            let (ms, about) = (teller.ms(), mark.node);
            teller.tell(match mark.subject {
                Subject::Replica => News::ReplicaMarked { ms, about },
                Subject::Node => News::Written { ms, about },
                Subject::Daemon | Subject::Endpoint => continue,
            });
        }
    }
}

/// Returns whether the mesh has converged, and the aggregators are ready to judge every node.
async fn is_ready(swarm: &Swarm) -> bool {
    let mesh = swarm.mesh().await;
    mesh.is_whole() && swarm.judges().await.are_ready(swarm.nodes())
}

async fn obey(swarm: &mut Swarm, teller: Teller, order: Order) -> anyhow::Result<()> {
    match order {
        Order::Kill(member) => {
            // Report the time first: the agent goes silent immediately, before its kubelet's port does.
            teller.did();
            return swarm.crash(&[member]).await;
        }
        Order::Deafen(member) => swarm.deafen(member),
        Order::Hold(member) => swarm.hold(member),
        Order::Heal(member) => swarm.heal(member),
        Order::Sent => {
            let sent = swarm.mesh().await.sent;
            teller.tell(News::Sent {
                datagrams: sent.datagrams,
                bytes: sent.bytes,
            });
            return Ok(());
        }
    }
    teller.did();
    Ok(())
}
