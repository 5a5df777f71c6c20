use std::time::Duration;
use ticketing::{TicketBroker, TicketError};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), TicketError> {
    let locks = TicketBroker::connect_loopback(std::env::args().skip(1));
    let [wait, lease, work] = [10, 30, 5].map(Duration::from_secs);
    let accounts = ["account-1", "account-2"];
    let ticket = locks.acquire_set(&accounts, wait, lease, work).await?;
    println!("locked both, token {}", ticket.token());
    ticket.release().await?;
    Ok(())
}
