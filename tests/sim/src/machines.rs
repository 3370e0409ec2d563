//! The life cycle of a machine, which involves its host, its kubelet, its Node and its processes.

use std::net::IpAddr;
use std::time::Duration;

use swimlet_protocol::Role;

use crate::api::ApiServer;
use crate::env::Env;
use crate::event::{Event, Pid, ProcessEvent};
use crate::host::{Stalled, numbered_name};
use crate::kubelet::Kubelets;
use crate::link::{Links, path};
use crate::packet::Packet;
use crate::port;
use crate::process::{Io, Process, Processes};
use crate::record::{MemberId, NodeId, Truth, What};
use swimlet_scenario::{Part, Port, Return};

/// A booted machine's kubelet starts after this time, plus up to as much again.
const KUBELET_BOOT: Duration = Duration::from_secs(1);
/// Its pods start after this time, plus up to as much again.
const PODS_BOOT: Duration = Duration::from_secs(3);
/// A new node's kubelet starts within this time.
const KUBELET_JOINS_WITHIN: Duration = Duration::from_secs(2);
/// Its agent starts within this time of its kubelet.
const AGENT_JOINS_WITHIN: Duration = Duration::from_secs(3);
/// How often a kubelet tries again to pull the agent's image.
const PULL_RETRY: Duration = Duration::from_secs(5);
/// How often the binary resolves its seeds.
const DNS_PERIOD: Duration = Duration::from_secs(15);

/// Borrows the parts of a world for an operation on several of them. It has no state of its own.
pub(crate) struct Machines<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) links: &'a mut Links,
    pub(crate) api: &'a mut ApiServer,
    pub(crate) kubelets: &'a mut Kubelets,
    pub(crate) processes: &'a mut Processes,
}

// Hosts.
impl Machines<'_> {
    /// Adds a machine on which nothing runs yet.
    pub(crate) fn add_host(&mut self, address: Option<IpAddr>, agentless: bool) -> NodeId {
        self.kubelets.add(self.env, agentless);
        self.env.truth.add_node();
        self.env.hosts.add(self.env.topology().zones, address)
    }

    pub(crate) fn add_member(&mut self, node: NodeId, role: Role) -> MemberId {
        let name = match role {
            Role::Agent => self.env.hosts.name(node).clone(),
            Role::Aggregator => numbered_name(&format!("aggregator-{}", node.0)),
        };
        let member = self.env.members.add(node, role, name);
        self.links.add(member);
        self.processes.add(member);
        member
    }

    /// Adds a node to the running cluster, and schedules the start of its kubelet and agent.
    pub(crate) fn join(&mut self, address: Option<IpAddr>) {
        let node = self.add_host(address, false);
        let member = self.add_member(node, Role::Agent);
        self.env.record(What::Added { node });
        let kubelet = self.env.net.random(KUBELET_JOINS_WITHIN);
        let agent = kubelet + self.env.net.random(AGENT_JOINS_WITHIN);
        let scheduler = &mut self.env.scheduler;
        scheduler.after(kubelet, Event::StartKubelet { node, boot: 0 });
        scheduler.after(agent, Event::StartProcess { member, boot: 0 });
        self.update_truth(node);
    }

    /// Stops everything on a host, without sending a packet.
    pub(crate) fn power_off(&mut self, node: NodeId) {
        if !self.env.hosts.has_power(node) {
            return;
        }
        self.env.hosts.power_off(node);
        self.env.record(What::Crashed { node });
        self.kubelets.lose_api_server(self.env, node);
        self.stop_on(&[node], Part::Host, false);
        self.update_truth(node);
    }

    /// Boots a host. Its kubelet starts first, and its pods some seconds later.
    pub(crate) fn boot(&mut self, node: NodeId, returns: Return) {
        let hosts = &mut self.env.hosts;
        if hosts.has_power(node) {
            return;
        }
        if returns != Return::Same || hosts.is_in_use(hosts.address(node)) {
            hosts.readdress(node);
            if self.env.members.aggregator_on(node).is_some() {
                self.update_dns();
            }
        }
        if returns == Return::Replaced {
            self.delete_node(node);
            self.kubelets.register_again(node);
        }
        let boot = self.env.hosts.power_on(node);
        self.env.record(What::Booted { node });
        let kubelet = KUBELET_BOOT + self.env.net.random(KUBELET_BOOT);
        let pods = PODS_BOOT + self.env.net.random(PODS_BOOT);
        let start = Event::StartKubelet { node, boot };
        self.env.scheduler.after(kubelet, start);
        for member in self.members_on(&[node], Part::Host) {
            let delay = pods + self.env.net.random(KUBELET_BOOT);
            let start = Event::StartProcess { member, boot };
            self.env.scheduler.after(delay, start);
        }
        self.update_truth(node);
    }

    /// Gives every member the current seeds at its next look-up of the headless Service.
    fn update_dns(&mut self) {
        for member in self.env.members.ids() {
            let wait = self.env.net.random(DNS_PERIOD);
            self.env.set_timer(member, wait, ProcessEvent::SeedsChanged);
        }
    }

    pub(crate) fn delete_node(&mut self, node: NodeId) {
        if self.api.delete_node(self.env, node) {
            self.update_truth(node);
        }
    }

    pub(crate) fn start_kubelet(&mut self, node: NodeId) {
        self.kubelets.start(self.env, self.api, node);
        self.update_truth(node);
    }

    /// Ends one stall of a host. After the last, its delayed traffic continues in order.
    pub(crate) fn end_stall(&mut self, node: NodeId) {
        let Some(backlog) = self.env.hosts.end_stall(node) else {
            return;
        };
        for (from, to, packet) in backlog.packets {
            if self.env.members.host(from) == node {
                path::send(self.env, from, to, packet);
            } else {
                self.deliver_packet(from, to, packet);
            }
        }
        for stalled in backlog.stalled {
            match stalled {
                Stalled::PortCheck(check) => port::send_syn(self.env, self.kubelets, check),
                Stalled::KubeletRequest(job) => Kubelets::send(self.env, self.api, job),
                Stalled::Request(request) => self.api.send(self.env, request),
                Stalled::FromApi(to, event) => self.deliver_event(to, ProcessEvent::Client(event)),
                Stalled::PodCalls(member) => self.with_process(member, Process::poll_pods),
            }
        }
    }
}

// Processes.
impl Machines<'_> {
    fn processes(&mut self) -> (&mut Processes, Io<'_>) {
        let io = Io {
            env: self.env,
            links: self.links,
            api: self.api,
            kubelets: self.kubelets,
        };
        (self.processes, io)
    }

    /// Calls `run` with a member's process and its I/O.
    pub(crate) fn with_process<T>(
        &mut self,
        member: MemberId,
        run: impl FnOnce(&mut Process, &mut Io<'_>) -> T,
    ) -> T {
        let (processes, mut io) = self.processes();
        run(processes.get_mut(member), &mut io)
    }

    /// Handles a packet that has reached the host of `to`.
    pub(crate) fn deliver_packet(&mut self, from: MemberId, to: MemberId, packet: Packet) {
        if let Some(packet) = path::arrive(self.env, from, to, packet) {
            self.with_process(to, |process, io| process.deliver_packet(io, from, packet));
        }
    }

    pub(crate) fn deliver_event(&mut self, to: Pid, event: ProcessEvent) {
        self.with_process(to.member, |process, io| {
            process.deliver_event(io, to, event)
        });
    }

    /// The members on these nodes that `part` selects.
    pub(crate) fn members_on(&self, nodes: &[NodeId], part: Part) -> Vec<MemberId> {
        let members = &self.env.members;
        let on = |node: &NodeId| match part {
            Part::Host => [members.agent_on(*node), members.aggregator_on(*node)],
            Part::Agent => [members.agent_on(*node), None],
            Part::Aggregator => [None, members.aggregator_on(*node)],
            Part::Kubelet => [None, None],
        };
        nodes.iter().flat_map(on).flatten().collect()
    }

    /// Applies `change` to each selected process, and lets it resume if it can run.
    pub(crate) fn change_on(
        &mut self,
        nodes: &[NodeId],
        part: Part,
        change: impl Fn(&mut Process),
    ) {
        for member in self.members_on(nodes, part) {
            let process = self.processes.get_mut(member);
            change(process);
            process.schedule_resume(self.env);
        }
    }

    pub(crate) fn start(&mut self, member: MemberId) {
        let node = self.env.members.host(member);
        if self.kubelets.is_shutting_down(node) {
            return;
        }
        if self.pull_fails(member) {
            let boot = self.env.hosts.boots(node);
            let retry = Event::StartProcess { member, boot };
            self.env.scheduler.after(PULL_RETRY, retry);
            self.api.replace_pod(node);
            return self.report_stopped(node);
        }
        let (processes, mut io) = self.processes();
        if processes.start(&mut io, member) {
            self.update_truth(self.env.members.host(member));
        }
    }

    /// Whether the member is an agent that is down, and whose image cannot be pulled.
    fn pull_fails(&self, member: MemberId) -> bool {
        let (env, node) = (&*self.env, self.env.members.host(member));
        env.members.role(member) == Role::Agent
            && !env.members.is_up(member)
            && env.settings.failing_pull(node, env.now()).is_some()
    }

    fn report_stopped(&mut self, node: NodeId) {
        if !self.api.pods().is_stopped(node) {
            self.kubelets.pod_changed(self.env, self.api, node);
        }
    }

    pub(crate) fn start_on(&mut self, nodes: &[NodeId], part: Part) {
        for member in self.members_on(nodes, part) {
            self.start(member);
        }
    }

    pub(crate) fn stop_on(&mut self, nodes: &[NodeId], part: Part, gracefully: bool) {
        for member in self.members_on(nodes, part) {
            if self.with_process(member, |process, io| process.stop(io, gracefully)) {
                let node = self.env.members.host(member);
                self.update_truth(node);
                if self.pull_fails(member) {
                    self.report_stopped(node);
                }
            }
        }
    }
}

// Ground truth.
impl Machines<'_> {
    /// Reads a node's state from every part into its history.
    pub(crate) fn update_truth(&mut self, node: NodeId) {
        let (hosts, net) = (&self.env.hosts, &self.env.net);
        let agent = self.env.members.agent_on(node);
        let process = agent.and_then(|agent| self.processes.get(agent));
        let truth = Truth {
            exists: self.api.store().exists(node),
            power: hosts.has_power(node),
            frozen: hosts.is_frozen(node),
            sick: hosts.is_stalled(node),
            kubelet: self.kubelets.state(node),
            kubelet_frozen: self.kubelets.is_frozen(node),
            agent: agent.is_some_and(|agent| self.env.members.is_up(agent)),
            agent_frozen: process.is_some_and(Process::is_frozen),
            impaired: process.is_some_and(Process::is_starved)
                || net.is_lossy(node, hosts.powered()),
            mesh: net.reach(node, hosts.powered(), Port::Mesh),
            kubelet_port: net.reach(node, hosts.powered(), Port::Kubelet),
            api: self.api.is_reachable(self.env, node),
        };
        self.env.truth.update(self.env.now(), node, truth);
    }

    pub(crate) fn update_ground_truth(&mut self) {
        for node in self.env.hosts.ids() {
            self.update_truth(node);
        }
    }
}
