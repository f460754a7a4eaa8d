//! The integration tests of the faulty disks. They need root and loop devices.

mod bad_disks;
mod power_loss;
