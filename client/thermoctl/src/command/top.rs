//! `top`: feeds the live view from the nodes and the keyboard.

mod watchers;

use std::{
    io::IsTerminal,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use ratatui::{
    DefaultTerminal,
    crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers},
};
use tokio::sync::mpsc;

use self::watchers::{Member, Watchers};
use super::Ended;
use crate::{
    CommandError, ExitCode,
    args::TopArguments,
    context::Context,
    interrupt,
    top::{Model, Update, draw},
};

/// News waiting to be shown: a few per node; older ones make the senders wait.
const QUEUE: usize = 64;
/// How often the nodes are listed again.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);
/// How long the keyboard is waited for at a time; bounds how long quitting takes.
const KEY_POLL: Duration = Duration::from_millis(100);

enum News {
    Node(usize, Update),
    Members(Vec<Member>),
    Quit,
    Redraw,
}

pub(super) async fn run(context: &Context, arguments: &TopArguments) -> Ended {
    if !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        return Err(CommandError::Usage(
            "top needs a terminal; use `thermoctl tiers -o json` and `thermoctl heat -o json` in scripts".to_owned(),
        ));
    }
    let mut model = Model::new(cluster_name(context), []);
    let (news, mut inbox) = mpsc::channel(QUEUE);
    let mut watchers = Watchers::new(arguments.interval, news.clone());
    watchers.follow(members(context).await?, &mut model);
    let discovery = Box::pin(watch_members(context, news.clone()));
    let quitting = Arc::new(AtomicBool::new(false));
    let keyboard = tokio::task::spawn_blocking({
        let quitting = Arc::clone(&quitting);
        move || watch_keyboard(&news, &quitting)
    });
    // Ctrl-C is a key here. Signals of others end it as that does, or they would leave them a terminal that shows nothing typed.
    let asked = interrupt::listen(String::new, String::new)?;
    let mut terminal = ratatui::try_init().map_err(CommandError::output)?;
    let shown = tokio::select! {
        shown = show(&mut terminal, &mut model, &mut watchers, &mut inbox, arguments.interval, context.printer.styled) => shown,
        () = discovery => Ok(()),
        () = asked.wait() => Ok(()),
    };
    quitting.store(true, Ordering::Relaxed);
    ratatui::try_restore().map_err(CommandError::output)?;
    // The keyboard's thread may be waiting for room.
    drop(inbox);
    let _ = keyboard.await;
    shown?;
    Ok(ExitCode::Success)
}

fn cluster_name(context: &Context) -> String {
    crate::home::endpoints(context.global.endpoints.as_deref(), context.global.home.as_deref())
        .ok()
        .and_then(|endpoints| endpoints.cluster)
        .unwrap_or_default()
}

async fn show(
    terminal: &mut DefaultTerminal,
    model: &mut Model,
    watchers: &mut Watchers,
    inbox: &mut mpsc::Receiver<News>,
    interval: Duration,
    styled: bool,
) -> Result<(), CommandError> {
    let begin = Instant::now();
    let mut tick = tokio::time::interval(interval.max(Duration::from_millis(100)));
    loop {
        terminal.draw(|frame| draw(frame, model, styled)).map_err(CommandError::output)?;
        tokio::select! {
            _ = tick.tick() => model.sample(),
            news = inbox.recv() => match news {
                Some(News::Node(node, update)) => model.update(node, begin.elapsed(), update),
                Some(News::Members(members)) => watchers.follow(members, model),
                Some(News::Redraw) => {}
                Some(News::Quit) | None => return Ok(()),
            },
        }
    }
}

/// Reports the cluster's members until the view ends. A discovery that reaches no node says nothing about them.
async fn watch_members(context: &Context, news: mpsc::Sender<News>) {
    loop {
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
        if let Ok(members) = members(context).await
            && news.send(News::Members(members)).await.is_err()
        {
            return;
        }
    }
}

async fn members(context: &Context) -> Result<Vec<Member>, CommandError> {
    let nodes = context.nodes().await?;
    nodes.require_any().await?;
    Ok(nodes.all.iter().map(Member::of).collect())
}

fn watch_keyboard(news: &mpsc::Sender<News>, quitting: &AtomicBool) {
    while !quitting.load(Ordering::Relaxed) {
        let event = match event::poll(KEY_POLL) {
            Ok(true) => event::read(),
            Ok(false) => continue,
            Err(error) => Err(error),
        };
        let item = match event {
            Ok(event) if is_quit(&event) => News::Quit,
            Ok(Event::Resize(..)) => News::Redraw,
            Ok(_) => continue,
            // Without a keyboard nobody could quit.
            Err(_) => News::Quit,
        };
        if news.blocking_send(item).is_err() {
            return;
        }
    }
}

fn is_quit(event: &Event) -> bool {
    let Event::Key(key) = event else {
        return false;
    };
    let control_c = key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
    key.kind == KeyEventKind::Press && (control_c || matches!(key.code, KeyCode::Char('q') | KeyCode::Esc))
}

#[cfg(test)]
mod tests {
    use ratatui::crossterm::event::KeyEvent;

    use super::*;

    #[test]
    fn q_escape_and_control_c_quit_and_nothing_else() {
        let press = |code, modifiers| Event::Key(KeyEvent::new(code, modifiers));
        assert!(is_quit(&press(KeyCode::Char('q'), KeyModifiers::NONE)));
        assert!(is_quit(&press(KeyCode::Esc, KeyModifiers::NONE)));
        assert!(is_quit(&press(KeyCode::Char('c'), KeyModifiers::CONTROL)));
        assert!(!is_quit(&press(KeyCode::Char('c'), KeyModifiers::NONE)));
        assert!(!is_quit(&Event::Resize(1, 1)));
    }
}
