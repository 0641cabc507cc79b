//! Names for the two uses of [`Target`], which is a hash of either a flow or a host.

use xcron_core::target::Target;

/// The hash that identifies a flow: a set of tasks of one namespace that share a queue and limits.
pub(crate) type FlowKey = Target;

/// The hash of a namespace and a URL's scheme, host and port.
pub(crate) type HostKey = Target;
