//! The id of a deployment, which is all regions of one installation. It distinguishes the deployment from its restored copies, which have
//! the same secret because the digests of their keys depend on it.

use std::fmt;

use crate::hex;

/// The [id of the deployment's secret](crate::Secret::id()), or a random id in a copy that `dedup recover --as-copy` has made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeploymentId(pub [u8; 8]);

impl fmt::Display for DeploymentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}
