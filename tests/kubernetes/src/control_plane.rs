//! etcd, the API server, the controllers, the scheduler and the names: one of each.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::certificates::Authority;
use crate::command::run;
use crate::kubeconfig::kubeconfig;
use crate::plan::{CONTROL_SPACE, GATEWAY, Plan};
use crate::process::Process;
use crate::programs::Programs;

/// In the order in which they start; they end in the opposite one.
pub const PARTS: [&str; 6] = ["etcd", "api-server", "gateway", "controller-manager", "scheduler", "names"];
/// The API server answers within seconds, minutes on a machine that is busy.
const PATIENCE: Duration = Duration::from_secs(180);

/// Who speaks to the API server, as which user of which group.
const IDENTITIES: [(&str, &str, Option<&str>); 5] = [
    ("admin", "admin", Some("system:masters")),
    ("controller-manager", "system:kube-controller-manager", None),
    ("scheduler", "system:kube-scheduler", None),
    ("kube-proxy", "system:kube-proxy", None),
    ("names", "system:names", Some("system:masters")),
];

/// Starts what does not run, and waits until the API server answers.
pub fn start(plan: &Plan, programs: &Programs) -> Result<()> {
    for (index, part) in PARTS.into_iter().enumerate() {
        let (program, arguments) = command(plan, programs, part)?;
        // It listens outside.
        let space = (part != "gateway").then_some(CONTROL_SPACE);
        Process::named(plan, part).start(space, &program, &arguments)?;
        if part == "gateway" {
            wait_for_api(plan, programs, &PARTS[..=index])?;
        }
    }
    Ok(())
}

/// Makes everybody's keys and how they find the API server.
pub fn identify(plan: &Plan) -> Result<Authority> {
    let folder = plan.certificates();
    let authority = Authority::make(&folder, plan.family)?;
    for (identity, user, group) in IDENTITIES {
        authority.identify(identity, user, group)?;
        let text = kubeconfig(&folder, identity, &plan.family.api_server().to_string());
        fs::write(folder.join(format!("{identity}.conf")), text)?;
    }
    fs::write(plan.kubeconfig(), kubeconfig(&folder, "admin", GATEWAY))?;
    let ttl = plan.dns_seconds;
    let names = format!(
        ".:53 {{\n  errors\n  kubernetes cluster.local {{\n    kubeconfig {}/names.conf\n    ttl {ttl}\n  }}\n  cache {ttl}\n}}\n",
        folder.display()
    );
    fs::write(plan.root.join("Corefile"), names).context("write how names are found")?;
    Ok(authority)
}

fn command(plan: &Plan, programs: &Programs, part: &str) -> Result<(std::path::PathBuf, Vec<String>)> {
    let (root, keys) = (plan.root.display(), plan.certificates());
    let (keys, family) = (keys.display(), plan.family);
    let (control, services, pods) = (family.control(), family.services(), family.pods());
    let (program, arguments) = match part {
        "etcd" => {
            // A cluster of a test need not outlive a power loss.
            let arguments = format!("--data-dir={root}/etcd --unsafe-no-fsync --log-level=warn");
            return Ok(("etcd".into(), words(&arguments)));
        }
        "api-server" => (
            "kube-apiserver",
            format!(
                "--etcd-servers=http://127.0.0.1:2379 --bind-address={control} --advertise-address={control} --secure-port=443
                 --client-ca-file={keys}/ca.crt
                 --tls-cert-file={keys}/api-server.crt --tls-private-key-file={keys}/api-server.key
                 --kubelet-client-certificate={keys}/admin.crt --kubelet-client-key={keys}/admin.key
                 --kubelet-preferred-address-types=InternalIP
                 --service-account-issuer=https://kubernetes.default.svc.cluster.local
                 --service-account-key-file={keys}/accounts.pub --service-account-signing-key-file={keys}/accounts.key
                 --service-cluster-ip-range={services} --allow-privileged=true
                 --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction,OwnerReferencesPermissionEnforcement"
            ),
        ),
        "controller-manager" => (
            "kube-controller-manager",
            format!(
                "--kubeconfig={keys}/controller-manager.conf --use-service-account-credentials=true --leader-elect=false
                 --service-account-private-key-file={keys}/accounts.key --root-ca-file={keys}/ca.crt
                 --cluster-cidr={pods} --bind-address=127.0.0.1"
            ),
        ),
        "scheduler" => (
            "kube-scheduler",
            format!("--kubeconfig={keys}/scheduler.conf --leader-elect=false --bind-address=127.0.0.1"),
        ),
        "names" => ("coredns", format!("-conf={root}/Corefile")),
        // The one part outside of the namespaces, on loopback; it reaches into them by itself.
        "gateway" => {
            let ourselves = std::env::current_exe().context("find this program")?;
            return Ok((ourselves, words(&format!("forward {GATEWAY} {}", family.api_server()))));
        }
        other => bail!("{other} is no part of the control plane"),
    };
    Ok((programs.path(program), words(&arguments)))
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(ToOwned::to_owned).collect()
}

/// Waits until the API server is ready through the gateway. Fails with the log of the first of `parts` that has exited.
fn wait_for_api(plan: &Plan, programs: &Programs, parts: &[&str]) -> Result<()> {
    let until = Instant::now() + PATIENCE;
    let config = format!("--kubeconfig={}", plan.kubeconfig().display());
    while let Err(error) = run(programs.path("kubectl"), [&config, "get", "--raw=/readyz"]) {
        parts.iter().try_for_each(|part| Process::named(plan, part).must_run())?;
        if Instant::now() > until {
            return Err(error).context("the API server is not ready");
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}
