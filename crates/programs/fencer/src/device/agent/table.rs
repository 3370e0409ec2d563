//! Lists what is known about each fence agent, from the sources of fence-agents 4.12.

/// What an agent's `Status: OFF` means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OffMeans {
    /// The machine is off.
    Machine,
    /// The outlet is off.
    Outlet,
    /// The machine is off, or suspended with its memory intact.
    OrSuspended,
    /// Nothing about the power: a storage or network path is closed, or the agent only acts.
    Nothing,
}

/// How an agent reaches its device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    /// It runs `ipmitool`, and quotes only the user name and the password.
    Ipmi,
    /// It runs `snmpget` and `snmpset`, and quotes every value. Some take any answer but "on" for
    /// off, including "No Such Instance".
    Snmp,
    /// It sends HTTP requests itself.
    Http,
    /// Like `Http`, and it may need the pod's cloud identity and proxy. `fence_aws` and `fence_gce`
    /// also contact the instance metadata service, so no test may run them.
    Cloud,
    /// It pastes values into a command line or a remote shell.
    Shell,
}

/// One row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KnownAgent {
    pub(crate) off: OffMeans,
    pub(crate) transport: Transport,
}

/// The agents' names, without `fence_`.
#[rustfmt::skip]
const AGENTS: &[(OffMeans, Transport, &str)] = &[
    (OffMeans::Machine, Transport::Ipmi, "idrac ilo3 ilo4 ilo5 imm ipmilan ipmilanplus"),
    (OffMeans::Machine, Transport::Snmp, "ibmblade intelmodular"),
    (OffMeans::Machine, Transport::Http, "redfish xenapi"),
    (OffMeans::Machine, Transport::Cloud, "gce ibm_powervs ibm_vpc openstack"),
    (OffMeans::Machine, Transport::Shell, "alom bladecenter drac drac5 hds_cb hpblade ilo ilo2 \
        ilo3_ssh ilo4_ssh ilo5_ssh ilo_moonshot ilo_mp ilo_ssh ironic rsa rsb"),
    (OffMeans::Outlet, Transport::Snmp, "apc_snmp eaton_snmp emerson ipdu lindypdu tripplite_snmp"),
    (OffMeans::Outlet, Transport::Http, "eps"),
    (OffMeans::Outlet, Transport::Shell, "apc cdu cyberpower_ssh netio powerman raritan raritan_px3 wti"),
    (OffMeans::OrSuspended, Transport::Http, "cisco_ucs docker ecloud ibmz pve rhevm skalar vmware_rest \
        vmware_soap vmware_vcloud"),
    (OffMeans::OrSuspended, Transport::Cloud, "aliyun aws azure_arm kubevirt"),
    (OffMeans::OrSuspended, Transport::Shell, "amt ldom lpar vbox virsh vmware zvmip"),
    (OffMeans::Nothing, Transport::Shell, "ack_manual brocade cisco_mds compute crosslink dummy \
        evacuate heuristics_ping ifmib kdump mpath ovh rcd_serial sanbox2 sbd scsi"),
];

/// Returns what is known about the program, such as `fence_ipmilan`.
pub(crate) fn lookup(program: &str) -> Option<KnownAgent> {
    let name = program.strip_prefix("fence_")?;
    let mut rows = AGENTS.iter();
    let &(off, transport, _) =
        rows.find(|(_, _, names)| names.split(' ').any(|listed| listed == name))?;
    Some(KnownAgent { off, transport })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The programs of Debian 12's package `fence-agents`.
    const PACKAGED: &str = "ack_manual aliyun alom amt apc apc_snmp aws azure_arm bladecenter brocade \
        cdu cisco_mds cisco_ucs compute crosslink cyberpower_ssh docker drac drac5 \
        dummy eaton_snmp ecloud emerson eps evacuate gce hds_cb heuristics_ping \
        hpblade ibm_powervs ibm_vpc ibmblade ibmz idrac ifmib ilo ilo2 ilo3 \
        ilo3_ssh ilo4 ilo4_ssh ilo5 ilo5_ssh ilo_moonshot ilo_mp ilo_ssh imm \
        intelmodular ipdu ipmilan ipmilanplus ironic kdump kubevirt ldom lindypdu \
        lpar mpath netio openstack ovh powerman pve raritan raritan_px3 rcd_serial \
        redfish rhevm rsa rsb sanbox2 sbd scsi skalar tripplite_snmp vbox virsh \
        vmware vmware_rest vmware_soap vmware_vcloud wti xenapi zvmip";

    #[test]
    fn each_packaged_agent_has_exactly_one_row() {
        for name in PACKAGED.split(' ') {
            let rows = AGENTS.iter();
            let rows = rows.filter(|(_, _, names)| names.split(' ').any(|listed| listed == name));
            assert_eq!(rows.count(), 1, "fence_{name}");
        }
    }
}
