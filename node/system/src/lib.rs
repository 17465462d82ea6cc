//! What the system says about the process and its devices: statvfs, `/proc/diskstats`, `io.pressure`, the control
//! group's CPU and memory. Parsers are pure and take text; [`LoadSampler`] reads the files and turns counters into
//! shares. A fact that a machine does not offer is absent, never an error: none of them is needed to serve.

pub mod allocator;
mod block_devices;
mod cgroup;
mod deep_queue;
mod device;
mod disk_statistics;
mod load;
pub mod memory;
mod network;
mod pressure;
mod process;
mod queueing;
mod saturation;

pub use cgroup::{ControlGroup, CpuLimit};
pub use deep_queue::DeepQueue;
pub use device::{DeviceNumber, FileSystemSpace, device_of, space_of};
pub use disk_statistics::busy_milliseconds;
pub use load::{Load, LoadSampler, Roots, enforced_limit};
pub use memory::gate::GatedAllocator;
#[doc(hidden)]
pub use network::NetworkSampler;
pub use pressure::io_stalled_microseconds;
#[doc(hidden)]
pub use process::ProcessTotals;
pub use process::{machine_memory_bytes, resident_bytes, used_cpu_ticks};
pub use saturation::SaturationSampler;
