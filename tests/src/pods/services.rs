//! Gives each Service a stable address, and forwards its connections to the pods that it selects.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use serde_json::Value;

use super::dns::{DOMAIN, NameTable};
use super::kubelet::{Pod, Probe};
use super::manifest::{Manifest, list, text};
use super::network::Network;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Endpoint {
    address: Ipv4Addr,
    labels: Value,
    readiness: Probe,
}

/// The Services of a release, apart from the headless one. They stop on drop.
#[derive(Default)]
pub(super) struct Services {
    addresses: BTreeMap<String, Ipv4Addr>,
    listeners: Vec<SocketAddr>,
    endpoints: Arc<Mutex<Vec<Endpoint>>>,
}

impl Services {
    /// Starts the Services. The calling thread must be in the hub namespace.
    pub(super) fn start(
        network: &Network,
        names: &NameTable,
        manifest: &Manifest,
    ) -> Result<Services, String> {
        let mut services = Services::default();
        let has_address = |service: &&Value| service["spec"]["clusterIP"] != "None";
        for (service, number) in manifest.all("Service").filter(has_address).zip(1..) {
            let (name, ip) = (
                text(service, "/metadata/name"),
                network.add_service_address(number)?,
            );
            names.set(&format!("{name}.{DOMAIN}"), ip);
            services.addresses.insert(name.to_owned(), ip);
            for port in list(service, "/spec/ports") {
                let address: SocketAddr = format!("{ip}:{}", port["port"])
                    .parse()
                    .expect("a valid port");
                let listener = TcpListener::bind(address).map_err(|error| error.to_string())?;
                services.listeners.push(address);
                let (spec, endpoints) =
                    (service["spec"].clone(), Arc::downgrade(&services.endpoints));
                let target = port["targetPort"]
                    .as_u64()
                    .map_or(address.port(), |it| it as u16);
                thread::spawn(move || serve(&listener, target, &spec, &endpoints));
            }
        }
        Ok(services)
    }

    pub(super) fn address(&self, name: &str) -> Option<Ipv4Addr> {
        self.addresses.get(name).copied()
    }

    pub(super) fn add_endpoint(&self, pod: &Pod, labels: Value) {
        let endpoint = Endpoint {
            address: pod.address(),
            labels,
            readiness: pod.probe("readinessProbe"),
        };
        self.endpoints.lock().expect("no panic").push(endpoint);
    }

    pub(super) fn remove_endpoint(&self, pod: &Pod) {
        let mut endpoints = self.endpoints.lock().expect("no panic");
        endpoints.retain(|endpoint| endpoint.address != pod.address());
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        self.endpoints = Arc::default();
        for address in &self.listeners {
            // Wakes the listener's thread, unless it has exited already.
            let _ = TcpStream::connect_timeout(address, CONNECT_TIMEOUT);
        }
    }
}

/// Gives connections to the selected pods in turn, and closes them if there is no such pod.
fn serve(
    listener: &TcpListener,
    target: u16,
    spec: &Value,
    endpoints: &Weak<Mutex<Vec<Endpoint>>>,
) {
    let selector = spec["selector"].as_object().expect("a selector");
    let ignores_readiness = spec["publishNotReadyAddresses"] == true;
    for (turn, client) in listener.incoming().flatten().enumerate() {
        let Some(endpoints) = endpoints.upgrade() else {
            return;
        };
        let mut selected = endpoints.lock().expect("no panic").clone();
        selected.retain(|pod| {
            selector
                .iter()
                .all(|(name, value)| pod.labels[name] == *value)
        });
        thread::spawn(move || {
            let mut pods = selected.iter().cycle().skip(turn).take(selected.len());
            let pod = pods.find(|pod| ignores_readiness || pod.readiness.passes())?;
            forward(&client, (pod.address, target).into()).ok()
        });
    }
}

fn forward(client: &TcpStream, address: SocketAddr) -> io::Result<()> {
    let server = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        // The other side sees any error as a closed connection.
        let _ = to
            .set_nodelay(true)
            .and_then(|()| io::copy(&mut from, &mut to));
        let _ = to.shutdown(Shutdown::Both);
    };
    thread::scope(|scope| {
        scope.spawn(|| copy(client, &server));
        copy(&server, client);
    });
    Ok(())
}
