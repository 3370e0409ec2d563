//! The root of a crate that has only the pod marker's state machine, and what that uses.

#![allow(warnings)]

mod limits;
mod mutant;

mod writes {
    mod fixtures;
    mod staleness;

    mod pods {
        mod machine;
    }
}
