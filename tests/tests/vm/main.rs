//! Labs with virtual machines. Every VM has its own kernel, that of a distribution, with modules
//! that the test machine may lack.
#![cfg(target_arch = "x86_64")]
#![forbid(unsafe_code)]

mod kernels;
mod lab;
mod nodes;
mod relays;
mod scripts;
mod servers;
#[path = "../scenarios/tutorial/page.rs"]
mod tutorial;
