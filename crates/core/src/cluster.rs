//! What a cluster records about itself: its version, its lease, its scavenges, its backups and its former
//! nodes.

pub mod archive;
pub mod backup;
pub mod cluster_version;
pub mod former_nodes;
pub mod lease;
pub mod registers;
pub mod scavenge;
