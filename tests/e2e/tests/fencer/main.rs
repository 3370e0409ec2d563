//! The fencer's process with its shipped permissions, against a real API server, sushy-tools,
//! `ipmi_sim` and mock devices. The test plays the kubelets and the leading aggregator, so it can run
//! many failures at once and interrupt a fence at an exact step.

mod delays;
mod faults;
mod interruptions;
mod lab;
mod machine;
mod proofs;
mod releases;
mod repairs;
mod routine;
