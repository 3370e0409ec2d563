//! The root of a crate that has only the pod marker's state machine, and what that uses.

#![allow(warnings)]

mod limits;
mod mutant;

mod writes {
    mod pods {
        mod machine;
    }

    mod writer {
        pub(crate) mod fixtures;
        mod staleness;

        pub(crate) use staleness::overtaken;
    }
}
