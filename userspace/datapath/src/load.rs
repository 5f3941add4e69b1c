//! Loads the eBPF object into the kernel, after checking that its ABI version and any reused maps
//! are compatible.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher as _, RandomState},
    path::{Path, PathBuf},
    sync::LazyLock,
    time::Duration,
};

use aya::{
    Ebpf, EbpfLoader,
    maps::{MapData, MapError},
    programs::{Program, ProgramError, ProgramType, SchedClassifier, TcAttachType, Xdp},
    sys::{BpfHelper, is_helper_supported},
};
use neighsteer_common::{
    abi::{self, Direction, Settings},
    check::Validate,
    node_addresses::NodeAddresses,
    policy::Policy,
    reachability::{FLOW_SEED, JIFFY_NS, LONGEST_JIFFY_NS, PATH_REPORTS, PATHS, PROBED},
};
use nix::{
    errno::Errno,
    time::{ClockId, clock_getres},
};

use super::{
    error::{DatapathError, MapShape, cannot, errno_of},
    hook::Hook,
    lru, refusal,
    refusal::kernel_release,
    requirements::check_preconditions,
};

/// The eBPF object file that is embedded in this binary.
pub static OBJECT: &[u8] = aya::include_bytes_aligned!(env!("NEIGHSTEER_BPF_OBJECT_FILE"));

/// The global with which the loader chooses the programs' clock.
const HAS_COARSE_CLOCK: &str = "HAS_COARSE_CLOCK";

/// Runs an uplink's program through the kernel's verifier. Nothing is attached or pinned.
///
/// # Errors
/// If [`check_preconditions`] fails, or the kernel rejects a map or the program.
pub fn check_program(hook: Hook) -> Result<(), DatapathError> {
    check_preconditions()?;
    // Set a policy, because the verifier skips code that the settings disable.
    let policy = Policy {
        bridge_mac: [2, 0, 0, 0, 0, 1],
        gateway_vlan: None,
        node_addresses: NodeAddresses::NONE,
    };
    let settings = Settings::new(Direction::Ingress, Some(&policy), None, Validate::default());
    let mut ebpf = load(OBJECT, &settings, &[])?;
    match hook {
        Hook::Tc => {
            let program: &mut SchedClassifier = program(&mut ebpf, abi::TC_INGRESS)?;
            load_with_retries(hook, || program.load())
        }
        Hook::Xdp => {
            let program: &mut Xdp = program(&mut ebpf, abi::XDP_INGRESS)?;
            load_with_retries(hook, || program.load())
        }
    }
}

/// Asks the kernel whether it has TCX, which vendors backport. Returns `None` if the kernel does not
/// tell, as without the capability `NET_ADMIN`.
#[must_use]
pub fn has_tcx() -> Option<bool> {
    match SchedClassifier::query_tcx("lo", TcAttachType::Ingress) {
        Ok(_) => Some(true),
        Err(error) => (errno_of(&error) == Some(Errno::EINVAL)).then_some(false),
    }
}

/// Asks the kernel whether programs can read the coarse clock. Without an answer, they read the
/// precise clock, which costs more but works on every kernel.
fn has_coarse_clock() -> bool {
    let helper = BpfHelper::BPF_FUNC_ktime_get_coarse_ns;
    is_helper_supported(ProgramType::SchedClassifier, helper).unwrap_or(false)
}

/// Returns a loader that sets all of the programs' read-only globals.
#[must_use]
pub fn loader(settings: &Settings) -> EbpfLoader<'_> {
    // The coarse clock advances once in a jiffy, so its resolution tells `CONFIG_HZ`.
    static JIFFY: LazyLock<u64> = LazyLock::new(|| {
        clock_getres(ClockId::CLOCK_MONOTONIC_COARSE).map_or(LONGEST_JIFFY_NS, |jiffy| {
            Duration::from(jiffy).subsec_nanos().into()
        })
    });
    static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(FLOW_SEED) | 1);
    let is_coarse: &u64 = if has_coarse_clock() { &1 } else { &0 };

    let mut loader = EbpfLoader::new();
    loader.override_global(abi::SETTINGS, settings, /* must_exist */ true);
    // The objects of earlier releases have the same ABI, but lack these globals.
    for (name, value) in [
        (JIFFY_NS, &*JIFFY),
        (FLOW_SEED, &*SEED),
        (HAS_COARSE_CLOCK, is_coarse),
    ] {
        loader.override_global(name, value, /* must_exist */ false);
    }
    loader
}

/// Creates an object's maps and prepares its programs for loading.
///
/// `reused_maps` lists the names and pin paths of existing maps to use instead of creating new
/// ones.
///
/// # Errors
/// If the ABI version or the shape of a pinned map does not match, or a map cannot be created.
pub(crate) fn load(
    object: &[u8],
    settings: &Settings,
    reused_maps: &[(&'static str, PathBuf)],
) -> Result<Ebpf, DatapathError> {
    check_abi(object)?;
    let mut loader = loader(settings);
    let is_uplink = settings.policy_set != 0;
    if is_uplink {
        // A reused map keeps its size. Other ports have few senders, and a bridge can have 16.
        for (name, entries) in lru::sizes() {
            loader.map_max_entries(name, entries);
        }
    } else {
        // Only uplinks report MACs and paths, so shrink these maps to avoid wasting 3 MiB per VM
        // port. aya rounds ring buffers up to one page.
        for name in [
            abi::LAST_MACS,
            abi::MAC_CHANGES,
            PATHS,
            PATH_REPORTS,
            PROBED,
        ] {
            loader.map_max_entries(name, 1);
        }
    }
    for (name, pin) in reused_maps {
        check_map_matches_object(object, name, pin)?;
        loader.map_pin_path(name, pin);
    }
    loader.load(object).map_err(cannot("load the eBPF object"))
}

/// Checks the object's ABI version by looking for our versioned settings symbol.
fn check_abi(object: &[u8]) -> Result<(), DatapathError> {
    let settings = [0; size_of::<Settings>()];
    let must_exist = true;
    parse(object)?
        .patch_map_data(HashMap::from([(
            abi::SETTINGS,
            (&settings[..], must_exist),
        )]))
        .map_err(|_| DatapathError::ObjectAbi)
}

/// Fails unless the map at `pin` has the shape that `object` defines for `name`.
pub(crate) fn check_map_matches_object(
    object: &[u8],
    name: &'static str,
    pin: &Path,
) -> Result<(), DatapathError> {
    check_pinned_shape(&shapes(&parse(object)?), name, pin)
}

/// Fails unless the map at `pin` has the shape that the embedded object defines for `name`.
pub(crate) fn check_map_matches_embedded_object(
    name: &'static str,
    pin: &Path,
) -> Result<(), DatapathError> {
    // Cached because the agent reads its maps every two seconds and parsing takes a millisecond.
    static SHAPES: LazyLock<BTreeMap<String, MapShape>> = LazyLock::new(|| {
        parse(OBJECT)
            .map(|object| shapes(&object))
            .unwrap_or_default()
    });
    check_pinned_shape(&SHAPES, name, pin)
}

fn shapes(object: &aya_obj::Object) -> BTreeMap<String, MapShape> {
    object
        .maps
        .iter()
        .map(|(name, map)| {
            let shape = MapShape {
                map_type: map.map_type(),
                key_size: map.key_size(),
                value_size: map.value_size(),
                max_entries: map.max_entries(),
            };
            (name.clone(), shape)
        })
        .collect()
}

fn check_pinned_shape(
    shapes: &BTreeMap<String, MapShape>,
    name: &'static str,
    pin: &Path,
) -> Result<(), DatapathError> {
    let pinned = shape_of_pin(pin).map_err(cannot(format!("use the map {}", pin.display())))?;
    let is_enlarged = lru::is_enlarged_size(name, pinned.max_entries);
    let matches = |wanted: &MapShape| {
        let mut wanted = *wanted;
        if is_enlarged {
            wanted.max_entries = pinned.max_entries;
        }
        wanted == pinned
    };
    match shapes.get(name) {
        None => Err(DatapathError::Missing { name }),
        Some(wanted) if matches(wanted) => Ok(()),
        // Despite its name, this variant is used for every map.
        Some(wanted) => Err(DatapathError::CountersShape {
            path: pin.to_owned(),
            pinned,
            wanted: *wanted,
        }),
    }
}

fn parse(object: &[u8]) -> Result<aya_obj::Object, DatapathError> {
    aya_obj::Object::parse(object).map_err(cannot("read the eBPF object"))
}

fn shape_of_pin(pin: &Path) -> Result<MapShape, MapError> {
    let info = MapData::from_pin(pin)?.info()?;
    Ok(MapShape {
        map_type: info.map_type()? as u32,
        key_size: info.key_size(),
        value_size: info.value_size(),
        max_entries: info.max_entries(),
    })
}

/// Looks up the program `name` in an object, without loading it into the kernel.
pub(crate) fn program<'a, P>(
    ebpf: &'a mut Ebpf,
    name: &'static str,
) -> Result<&'a mut P, DatapathError>
where
    &'a mut P: TryFrom<&'a mut Program, Error = ProgramError>,
{
    let program = ebpf
        .program_mut(name)
        .ok_or(DatapathError::Missing { name })?;
    program.try_into().map_err(program_error)
}

/// Loads a program, retrying if a pending signal interrupts the verifier. The retry limit matches
/// libbpf.
pub(crate) fn load_with_retries(
    hook: Hook,
    mut load: impl FnMut() -> Result<(), ProgramError>,
) -> Result<(), DatapathError> {
    const ATTEMPTS: usize = 5;
    let explain_error = |error| match error {
        // Here `EACCES` means that the verifier rejected the program, not that a capability is
        // missing.
        ProgramError::LoadError {
            io_error,
            verifier_log,
        } if errno_of(&io_error) != Some(Errno::EPERM) => {
            let log = verifier_log.to_string();
            tracing::debug!(log, "the verifier rejected the program");
            DatapathError::Refused {
                action: "load the program".to_owned(),
                source: refusal::explain(hook, &kernel_release(), &io_error, &log).into(),
            }
        }
        error => program_error(error),
    };
    // The last attempt follows the loop.
    for _ in 1..ATTEMPTS {
        match load() {
            Err(error) if errno_of(&error) == Some(Errno::EAGAIN) => {}
            result => return result.map_err(explain_error),
        }
    }
    load().map_err(explain_error)
}

/// Converts an error into "cannot load the program", or into `Permission`. Not for rejections by
/// the verifier.
pub(crate) fn program_error(source: ProgramError) -> DatapathError {
    cannot("load the program")(source)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_load_is_retried() {
        let interrupted = || ProgramError::LoadError {
            io_error: Errno::EAGAIN.into(),
            verifier_log: aya_obj::VerifierLog::new(String::new()),
        };
        let mut results = vec![Ok(()), Err(interrupted()), Err(interrupted())];
        load_with_retries(Hook::Tc, || results.pop().unwrap()).unwrap();
        assert!(results.is_empty());
        let mut calls = 0;
        let failing_load = || {
            calls += 1;
            Err(interrupted())
        };
        load_with_retries(Hook::Tc, failing_load).unwrap_err();
        assert_eq!(calls, 5);
    }

    #[test]
    fn error_omits_full_verifier_log() {
        let log = "0: (b7) r0 = 0\n".repeat(10_000) + "invalid func unknown#160\n";
        let failing_load = || {
            Err(ProgramError::LoadError {
                io_error: Errno::EINVAL.into(),
                verifier_log: aya_obj::VerifierLog::new(log.clone()),
            })
        };
        let error = load_with_retries(Hook::Tc, failing_load)
            .unwrap_err()
            .to_string();
        assert!(
            error.len() < 200 && error.contains("unknown#160"),
            "{error}"
        );
    }

    #[test]
    fn embedded_object_has_line_info_without_host_paths() {
        let text = String::from_utf8_lossy(OBJECT);
        assert!(text.contains("\0common/src/arp.rs\0"));
        // The verifier's log quotes these source lines.
        assert!(text.contains("if ethernet::source(frame) != Some(sender_mac) {"));
        assert!(!text.contains(".cargo") && !text.contains("registry/"));
        assert!(!text.contains(".debug_info"));
    }

    #[test]
    fn embedded_object_matches_abi() {
        check_abi(OBJECT).unwrap();
        let object = parse(OBJECT).unwrap();
        let counters = object.maps.get(abi::COUNTERS).unwrap();
        assert_eq!(counters.key_size() as usize, size_of::<abi::CounterKey>());
        assert_eq!(
            counters.value_size() as usize,
            size_of::<abi::CounterValue>()
        );
        let checks = object.maps.get(abi::CHECKS).unwrap();
        assert_eq!(checks.key_size() as usize, size_of::<abi::CheckKey>());
        assert_eq!(checks.value_size() as usize, size_of::<abi::CheckCounts>());
        assert_eq!(object.license.as_bytes(), b"Dual MIT/GPL");
        for program in [abi::TC_INGRESS, abi::XDP_INGRESS] {
            assert!(object.programs.contains_key(program), "{program}");
        }
        assert_eq!(object.programs.len(), 2);
    }

    #[test]
    fn mismatched_abi_version_is_rejected() {
        let name = abi::SETTINGS.as_bytes();
        let mut object = OBJECT.to_vec();
        // Corrupt the name of the versioned symbol wherever it occurs.
        let starts = 0..object.len() - name.len();
        let name_offsets: Vec<_> = starts
            .filter(|start| object[*start..].starts_with(name))
            .collect();
        assert!(!name_offsets.is_empty());
        for start in name_offsets {
            object[start] = b'X';
        }
        let error = load(&object, &Settings::default(), &[]).unwrap_err();
        assert!(matches!(error, DatapathError::ObjectAbi), "{error}");
    }
}
