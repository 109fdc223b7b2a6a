//! The Windows service manager.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::windows::io::IntoRawHandle;
use std::path::Path;
use std::process::{self, Command};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use windows_service::service::{
    Service, ServiceAccess, ServiceAction, ServiceActionType, ServiceControl, ServiceControlAccept,
    ServiceErrorControl, ServiceExitCode, ServiceFailureActions, ServiceFailureResetPeriod,
    ServiceInfo, ServiceStartType, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_control_handler::{
    self, ServiceControlHandlerResult, ServiceStatusHandle,
};
use windows_service::service_dispatcher;
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};
use windows_sys::Win32::System::Console::{STD_ERROR_HANDLE, STD_OUTPUT_HANDLE, SetStdHandle};

use super::{Definition, Fork, State};
use crate::signals::{Signal, deliver};
use crate::{check, unsupported};

/// How long a reboot or an uninstall waits for the switchover and the last snapshot.
const STOP_TIMEOUT: Duration = Duration::from_secs(600);
const STOP_POLL: Duration = Duration::from_millis(100);
const WAIT_HINT: Duration = Duration::from_secs(30);
/// Seconds before each restart. The last one repeats until the service has run for [`FAILURE_MEMORY`].
const RESTART_DELAYS: [u64; 3] = [1, 1, 10];
const FAILURE_MEMORY: Duration = Duration::from_secs(600);

/// The outcome of [`connect`].
static MANAGER: OnceLock<io::Result<ServiceStatusHandle>> = OnceLock::new();

fn to_io(error: windows_service::Error) -> io::Error {
    match error {
        windows_service::Error::Winapi(error) => error,
        other => io::Error::other(other),
    }
}

fn manager(access: ServiceManagerAccess) -> io::Result<ServiceManager> {
    ServiceManager::local_computer(None::<&str>, access).map_err(to_io)
}

pub fn install(definition: &Definition) -> io::Result<()> {
    let (name, executable) = (&definition.name, env::current_exe()?);
    // A virtual account has no password and no privileges.
    let account = format!(r"NT SERVICE\{name}");
    let info = ServiceInfo {
        name: name.into(),
        display_name: name.into(),
        service_type: ServiceType::OWN_PROCESS,
        start_type: ServiceStartType::AutoStart,
        error_control: ServiceErrorControl::Normal,
        executable_path: executable.clone(),
        launch_arguments: definition.arguments.clone(),
        dependencies: Vec::new(),
        account_name: Some(OsString::from(&account)),
        account_password: None,
    };
    let access = ServiceAccess::CHANGE_CONFIG | ServiceAccess::START | ServiceAccess::DELETE;
    let service = manager(ServiceManagerAccess::CREATE_SERVICE)?
        .create_service(&info, access)
        .map_err(to_io)?;
    let finish = || {
        configure(&service).map_err(to_io)?;
        grant(&definition.writable, &account, "(OI)(CI)M")?;
        grant(&definition.readable, &account, "R")?;
        grant(&executable, &account, "RX")
    };
    finish().inspect_err(|_| drop(service.delete()))
}

fn configure(service: &Service) -> windows_service::Result<()> {
    let restart = |seconds| ServiceAction {
        action_type: ServiceActionType::Restart,
        delay: Duration::from_secs(seconds),
    };
    service.set_description("Almandine, a Redis-protocol server")?;
    service.set_preshutdown_timeout(STOP_TIMEOUT)?;
    service.update_failure_actions(ServiceFailureActions {
        reset_period: ServiceFailureResetPeriod::After(FAILURE_MEMORY),
        reboot_msg: None,
        command: None,
        actions: Some(RESTART_DELAYS.map(restart).into()),
    })
}

fn grant(path: &Path, account: &str, rights: &str) -> io::Result<()> {
    // A search would begin in the executable's directory, which a service may be able to write.
    let root =
        env::var_os("SystemRoot").ok_or_else(|| io::Error::other("SystemRoot is not set"))?;
    let mut icacls = Command::new(Path::new(&root).join(r"System32\icacls.exe"));
    let output = icacls
        .arg(path)
        .args(["/grant", &format!("{account}:{rights}")])
        .output()?;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "cannot give {account} access to {}: {}",
            path.display(),
            String::from_utf8_lossy(&output.stderr).trim()
        ))),
    }
}

pub fn uninstall(name: &str) -> io::Result<()> {
    let access = ServiceAccess::QUERY_CONFIG
        | ServiceAccess::QUERY_STATUS
        | ServiceAccess::STOP
        | ServiceAccess::DELETE;
    let service = manager(ServiceManagerAccess::CONNECT)?
        .open_service(name, access)
        .map_err(to_io)?;
    let command = service.query_config().map_err(to_io)?.executable_path;
    if !command.to_string_lossy().contains(" service run ") {
        return Err(io::Error::other("that service is not an Almandine node"));
    }
    let (started, mut is_requested) = (Instant::now(), false);
    while started.elapsed() < STOP_TIMEOUT {
        match service.query_status().map_err(to_io)?.current_state {
            ServiceState::Stopped => return service.delete().map_err(to_io),
            ServiceState::Running if is_requested => break,
            ServiceState::Running => {
                service.stop().map_err(to_io)?;
                is_requested = true;
            }
            _ => thread::sleep(STOP_POLL),
        }
    }
    Err(io::Error::other("the node has not stopped; see its log"))
}

pub fn connect(output: File) -> io::Result<()> {
    // The manager ignores the name when a process hosts one service.
    const NAME: &str = "almandine";
    extern "system" fn service_main(_: u32, _: *mut *mut u16) {
        let _ = MANAGER.set(service_control_handler::register(NAME, on_control).map_err(to_io));
    }
    thread::Builder::new().name("service".into()).spawn(|| {
        if let Err(error) = service_dispatcher::start(NAME, service_main) {
            let _ = MANAGER.set(Err(to_io(error)));
        }
    })?;
    if let Err(error) = MANAGER.wait() {
        return Err(io::Error::new(error.kind(), error));
    }
    set_state(ServiceState::StartPending);
    let output = output.into_raw_handle();
    // SAFETY: the handle is never closed.
    check(unsafe {
        SetStdHandle(STD_OUTPUT_HANDLE, output) != 0 && SetStdHandle(STD_ERROR_HANDLE, output) != 0
    })
}

fn on_control(control: ServiceControl) -> ServiceControlHandlerResult {
    match control {
        ServiceControl::Stop | ServiceControl::Preshutdown => {
            report(State::Stopping);
            // A node without handlers has not served a client yet.
            if !deliver(Signal::Terminate) {
                exit(0);
            }
        }
        ServiceControl::ParamChange => {
            deliver(Signal::HangUp);
        }
        ServiceControl::Interrogate => {}
        _ => return ServiceControlHandlerResult::NotImplemented,
    }
    ServiceControlHandlerResult::NoError
}

pub fn report(state: State) {
    set_state(match state {
        State::Running => ServiceState::Running,
        State::Stopping => ServiceState::StopPending,
    });
}

fn set_state(current_state: ServiceState) {
    static CHECKPOINT: AtomicU32 = AtomicU32::new(1);
    let Some(Ok(manager)) = MANAGER.get() else {
        return;
    };
    let (checkpoint, wait_hint) = match current_state {
        ServiceState::Running | ServiceState::Stopped => (0, Duration::ZERO),
        _ => (CHECKPOINT.fetch_add(1, Ordering::Relaxed), WAIT_HINT),
    };
    let controls_accepted = match current_state {
        ServiceState::Running => {
            ServiceControlAccept::STOP
                | ServiceControlAccept::PRESHUTDOWN
                | ServiceControlAccept::PARAM_CHANGE
        }
        _ => ServiceControlAccept::empty(),
    };
    // This fails only after the service has been reported as stopped.
    let _ = manager.set_service_status(ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state,
        controls_accepted,
        exit_code: ServiceExitCode::NO_ERROR,
        checkpoint,
        wait_hint,
        process_id: None,
    });
}

/// A failure is not reported as a stop, so that the manager restarts the service.
pub fn exit(code: u8) -> ! {
    if code == 0 {
        set_state(ServiceState::Stopped);
    }
    process::exit(code.into())
}

#[derive(Debug)]
pub enum Daemon {}

impl Daemon {
    pub fn release_parent(self) -> io::Result<()> {
        match self {}
    }
}

pub fn detach() -> io::Result<Fork> {
    Err(unsupported("Windows has no daemons"))
}

#[derive(Debug)]
pub enum DatagramSocket {}

impl DatagramSocket {
    pub fn open(_: &OsStr) -> io::Result<Self> {
        Err(unsupported("Windows has no Unix datagram sockets"))
    }

    pub fn send(&self, _: &str) -> io::Result<()> {
        match *self {}
    }
}

/// Windows has no Upstart.
pub fn notify_upstart() {}
