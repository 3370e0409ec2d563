#![no_main]
#![doc = "See `swimlet_fuzz::probes`."]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swimlet_fuzz::probes(bytes));
