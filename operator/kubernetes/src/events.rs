//! Events for the API server. One that comes again is counted in the first; to know that, it has to be remembered.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::runtime::events::{Event, Recorder, Reporter};
use parking_lot::Mutex;

/// Events after which all are forgotten, and one that comes again begins a new series. kube's recorder alone keeps those of six
/// minutes however many they are, and never gives their room back: 50 KiB for each store of a fleet that begins.
const REMEMBERED: usize = 400;

/// Tells events.
pub struct Events {
    client: Client,
    reporter: Reporter,
    /// With how many it has told.
    recorder: Mutex<(Recorder, usize)>,
}

impl Events {
    /// In the name of an operator.
    #[must_use]
    pub fn new(client: Client, identity: Option<String>) -> Self {
        let reporter = Reporter { controller: "thermocline-operator".to_owned(), instance: identity };
        let recorder = Mutex::new((Recorder::new(client.clone(), reporter.clone()), 0));
        Self { client, reporter, recorder }
    }

    /// Tells one of an object.
    pub(crate) async fn tell(&self, event: &Event, of: &ObjectReference) -> kube::Result<()> {
        self.recorder().publish(event, of).await
    }

    fn recorder(&self) -> Recorder {
        let (recorder, told) = &mut *self.recorder.lock();
        if *told == REMEMBERED {
            (*recorder, *told) = (Recorder::new(self.client.clone(), self.reporter.clone()), 0);
        }
        *told += 1;
        recorder.clone()
    }
}
