//! What issuing certificates needs: the stored CA, and the review of tokens.

pub(crate) mod tokens;
pub(crate) mod trust;
