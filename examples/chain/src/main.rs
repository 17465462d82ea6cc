//! The command line of the chain example.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use thermocline_authority_client::Client as Archive;
use thermocline_chain::{Chain, history, trace, transfers};
use thermocline_client::{Client, Dialer, Endpoints, Options};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Stores a blockchain's state and history in Thermocline
#[derive(Parser)]
struct Arguments {
    /// All Active nodes
    #[arg(long, default_value = "127.0.0.1,127.0.0.2,127.0.0.3")]
    endpoints: String,
    /// The four validators of the archive
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.4:7400,127.0.0.5:7400,127.0.0.6:7400,127.0.0.7:7400")]
    validators: Vec<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Append blocks of 1,000 random transfers among 10,000 accounts
    Generate {
        blocks: u64,
        /// Another seed gives another branch
        #[arg(long, default_value_t = 0)]
        seed: u64,
    },
    /// Append the blocks of a CSV file with the columns block,op,key,value
    Replay { file: PathBuf },
    /// Undo the blocks above a height
    Rewind { height: u64 },
    /// Move the blocks up to a height to the tier "cold"
    Sink { height: u64 },
    /// Print a value of the state in hexadecimal
    Get {
        key: String,
        /// Read the value after this block, from the archive
        #[arg(long, value_name = "HEIGHT")]
        at: Option<u64>,
    },
}

#[tokio::main]
async fn main() -> Result<()> {
    let Arguments { endpoints, validators, command } = Arguments::parse();
    let client = Client::connect(Endpoints::parse_list(&endpoints)?, Options::default()).await?.with_timeout(TIMEOUT);
    let archive = Archive::new("", &validators, &Dialer::default())?.with_timeout(TIMEOUT);
    let chain = Chain::new(client.clone());
    if matches!(command, Command::Generate { .. } | Command::Replay { .. }) && chain.tip().await?.height == 0 {
        history::until_started(&client, &archive).await?;
    }
    match command {
        Command::Generate { blocks, seed } => {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            for _ in 0..blocks {
                let block = transfers::next_block(&chain, &mut random, 1_000, 10_000).await?;
                chain.append(block).await?;
            }
        }
        Command::Replay { file } => {
            let attempt = || format!("replay {}", file.display());
            chain.replay(trace::writes(trace::open(&file)?).with_context(attempt)?).await.with_context(attempt)?;
        }
        Command::Rewind { height } => chain.rewind(height).await?,
        Command::Sink { height } => history::sink(&client, height.min(chain.tip().await?.height), "cold").await?,
        Command::Get { key, at } => {
            let value = match at {
                Some(height) => history::value_at(&client, &archive, &key, height).await?,
                None => chain.read(&[key]).await?.pop().flatten(),
            };
            println!("0x{:x}", value.context("the key has no value")?);
            return Ok(());
        }
    }
    let tip = chain.tip().await?;
    println!("height {} {:x}", tip.height, tip.hash);
    Ok(())
}
