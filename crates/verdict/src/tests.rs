//! Scenarios in virtual time. The numbers are those of the project's list of
//! failure scenarios.

mod chaos;
mod crash;
mod delay;
mod doubt;
mod fake_cluster;
mod fallback;
mod kubelet;
mod leader;
mod mass;
mod members;
mod pause;
mod policy;
mod proof;
mod requests;
mod sentences;
mod switches;
mod told;
mod trust;
mod voiding;
mod withdraw;
