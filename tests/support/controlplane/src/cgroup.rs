//! The cgroups of one node: one directory in each v1 hierarchy, or one in the v2 hierarchy.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

const V2_ROOT: &str = "/sys/fs/cgroup";
/// The leaf for the node's own services; the kubelet makes `kubepods` beside it.
const SYSTEM: &str = "system";
/// A cgroup stays busy for a moment after its last process was killed.
const REMOVE_TRIES: usize = 250;
const REMOVE_INTERVAL: Duration = Duration::from_millis(20);

/// The directories of the cgroup `name`, which need not exist.
pub(crate) fn directories(name: &str) -> Result<Vec<PathBuf>> {
    let read = |path: &str| fs::read_to_string(path).with_context(|| format!("cannot read {path}"));
    let parents = parents(&read("/proc/self/mounts")?, &read("/proc/self/cgroup")?);
    if parents == [Path::new(V2_ROOT)] {
        let file = format!("{V2_ROOT}/cgroup.subtree_control");
        let enabled = read(&file)?;
        for needed in ["cpu", "cpuset", "memory", "pids"] {
            ensure!(
                enabled
                    .split_whitespace()
                    .any(|controller| controller == needed),
                "a kubelet needs the {needed} controller: echo +{needed} >{file}"
            );
        }
    }
    Ok(parents.iter().map(|parent| parent.join(name)).collect())
}

/// With v1, the test process's own cgroups, so that their limits cover the nodes. With v2, the
/// root: a cgroup that holds a process cannot delegate controllers.
fn parents(mounts: &str, own: &str) -> Vec<PathBuf> {
    let hierarchy = |mount: &str| {
        let [_, path, "cgroup", options, ..] = mount.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let own = own.lines().find_map(|line| {
            let (controllers, own) = line.split_once(':')?.1.split_once(":/")?;
            let first = controllers.split(',').next()?;
            let is_mounted = options.split(',').any(|option| option == first);
            is_mounted.then_some(own)
        })?;
        // In a container, the mount's root is often the process's cgroup already.
        let nested = Path::new(path).join(own);
        Some(if nested.is_dir() { nested } else { path.into() })
    };
    let v1: Vec<_> = mounts.lines().filter_map(hierarchy).collect();
    if v1.is_empty() {
        vec![V2_ROOT.into()]
    } else {
        v1
    }
}

/// A node's share of a saturated machine, in percent of the default weight of a cgroup.
///
/// With the kernel's autogroups, everything outside the nodes shares one default weight: the tests,
/// load balancers and managed control planes. At equal weights, 25 nodes would starve them. These
/// weights follow what each side uses, so that all slow down together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuWeight(u32);

impl CpuWeight {
    pub(crate) const WORKER: Self = Self(10);
    pub(crate) const CONTROL_PLANE: Self = Self(40);
    /// Outweighs everything else, as if the node had cores of its own.
    pub(crate) const DEDICATED: Self = Self(1_000);

    pub(crate) fn apply(self, directory: &Path) -> Result<()> {
        for (file, default) in [("cpu.shares", 1024), ("cpu.weight", 100)] {
            let file = directory.join(file);
            if file.exists() {
                fs::write(&file, (default * self.0 / 100).to_string())
                    .with_context(|| format!("cannot write {}", file.display()))?;
            }
        }
        Ok(())
    }
}

/// Makes an empty cgroup. Leftovers of an earlier boot would stall the kubelet for a minute.
pub(crate) fn create(directory: &Path, weight: CpuWeight) -> Result<()> {
    remove(directory);
    ensure!(!directory.exists(), "{} is in use", directory.display());
    for directory in [directory.to_owned(), directory.join(SYSTEM)] {
        fs::create_dir(&directory)
            .with_context(|| format!("cannot create the cgroup {}", directory.display()))?;
        // A v1 cpuset accepts no process until it has CPUs and memory nodes.
        for file in ["cpuset.cpus", "cpuset.mems"] {
            if let Ok(inherited) = fs::read(directory.with_file_name(file))
                && directory.join("tasks").exists()
            {
                fs::write(directory.join(file), inherited)?;
            }
        }
    }
    weight.apply(directory)
}

/// The processes in a cgroup and below it.
pub(crate) fn processes(directory: &Path) -> Vec<u32> {
    let own = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
    let own = own.lines().filter_map(|pid| pid.parse().ok());
    let below = children(directory).flat_map(|child| processes(&child));
    own.chain(below).collect()
}

/// Removes a cgroup whose processes were killed. Best effort.
pub(crate) fn remove(directory: &Path) {
    for _ in 0..REMOVE_TRIES {
        remove_tree(directory);
        if !directory.exists() {
            return;
        }
        std::thread::sleep(REMOVE_INTERVAL);
    }
}

fn remove_tree(directory: &Path) {
    children(directory).for_each(|child| remove_tree(&child));
    let _ = fs::remove_dir(directory);
}

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_v1_hierarchy_is_used_and_v2_only_without_one() {
        let v2 = "cgroup2 /sys/fs/cgroup cgroup2 rw,nsdelegate 0 0\n";
        assert_eq!(parents(v2, "0::/user.slice\n"), [Path::new(V2_ROOT)]);

        let hybrid = "cgroup2 /c/unified cgroup2 rw 0 0\n\
            cgroup /c/cpu,cpuacct cgroup rw,cpu,cpuacct 0 0\n\
            cgroup / cgroup rw,name=systemd 0 0\n";
        let own = "2:cpu,cpuacct:/docker/1\n1:name=systemd:/tmp\n0::/\n";
        assert_eq!(
            parents(hybrid, own),
            ["/c/cpu,cpuacct", "/tmp"].map(Path::new)
        );
    }
}
