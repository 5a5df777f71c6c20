//! Drives a server through the unmodified crate, for internal/test/clustertest.
//! The variables ADDRS, SECRET, CA and FINGERPRINT say how to connect.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use ticketing::{BrokerMode, TicketBroker, TicketError, TlsMode};
use tokio::task::JoinSet;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const WAIT: Duration = Duration::from_secs(60);
const LEASE: Duration = Duration::from_secs(10);
const WORK: Duration = Duration::from_secs(8);
const ACCOUNTS: u64 = 24;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let locks = Arc::new(connect()?);
    let mut callers = JoinSet::new();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["acquire", wait, ref keys @ ..] => {
            let wait = Duration::from_secs(wait.parse()?);
            let ticket = locks.acquire_set(keys, wait, WAIT, Duration::ZERO).await?;
            println!("{:?}", ticket.release().await?);
        }
        ["transfers", bank] => {
            for _ in 0..8 {
                callers.spawn(transfers(locks.clone(), bank.into()));
            }
        }
        _ => {
            return Err("usage: acquire WAIT KEY... | transfers DIR".into());
        }
    }
    let mut total = 0;
    while let Some(count) = callers.join_next().await {
        total += count??;
    }
    println!("{total}");
    locks.close().await;
    Ok(())
}

fn connect() -> Result<TicketBroker> {
    let mut builder = TicketBroker::builder().addrs(env::var("ADDRS")?.split(','));
    builder = match env::var("SECRET") {
        Ok(secret) => builder.token(secret),
        Err(_) => builder.allow_loopback_no_auth(),
    };
    if let Ok(file) = env::var("CA") {
        builder = builder.tls(TlsMode::Ca(file.into()));
    }
    if let Ok(hex) = env::var("FINGERPRINT") {
        let mut identity_fingerprint = [0; 32];
        for (i, byte) in identity_fingerprint.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&hex[2 * i..][..2], 16)?;
        }
        builder = builder.mode(BrokerMode::Cluster {
            identity_fingerprint,
        });
    }
    Ok(builder.connect()?)
}

fn random(below: u64) -> u64 {
    RandomState::new().hash_one(()) % below
}

/// Moves money within random sets of accounts until the file `closed` exists. An account is a
/// file with its balance and the last token; only the lock protects it.
async fn transfers(locks: Arc<TicketBroker>, bank: PathBuf) -> Result<u64> {
    let mut count = 0;
    while !bank.join("closed").exists() {
        let names: Vec<String> = (0..1 << random(5))
            .map(|_| format!("account-{}", random(ACCOUNTS)))
            .collect();
        let keys: Vec<&str> = names.iter().map(String::as_str).collect();
        let ticket = match locks.acquire_set(&keys, WAIT, LEASE, WORK).await {
            Err(TicketError::Indeterminate | TicketError::InsufficientLease) => continue,
            other => other?,
        };
        let mut balances: Vec<i64> = Vec::new();
        for key in ticket.keys() {
            let text = fs::read_to_string(bank.join(key))?;
            let (balance, token) = text.split_once(' ').ok_or("half-written account")?;
            assert!(token.parse::<u64>()? < ticket.token(), "stale token");
            balances.push(balance.parse()?);
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        let amount = random(1000) as i64;
        balances[0] -= amount * balances.len() as i64;
        for (key, balance) in ticket.keys().zip(balances) {
            fs::write(
                bank.join(key),
                format!("{} {}", balance + amount, ticket.token()),
            )?;
        }
        println!("{:?}", ticket.release().await);
        count += 1;
    }
    Ok(count)
}
