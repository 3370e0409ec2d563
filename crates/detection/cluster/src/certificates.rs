//! What issuing certificates needs: the stored CA, and the review of tokens.

pub mod tokens;
pub mod trust;
