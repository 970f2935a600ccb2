//! How fast a node reads for a backup: one page at a time. While clients are active, pages are small, because a
//! request may have to wait for one, and each is followed by a pause.

use ringd_base::time;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use crate::status::metrics::rates::Rates;

/// From this many client requests per second on, backups slow down.
const ACTIVE: u32 = 10;

/// Reads of a backup with or without active clients.
#[derive(Debug, PartialEq, Eq)]
struct Pace {
    /// Bytes of records that each replica sends.
    page_bytes: u32,
    /// Length of the pause after a page, as a multiple of the time that the page took.
    pause: u32,
}

const IDLE: Pace = Pace {
    page_bytes: 1024 * 1024,
    pause: 0,
};
const BUSY: Pace = Pace {
    page_bytes: 32 * 1024,
    pause: 2,
};

#[derive(Debug, Default)]
pub struct BackupPace {
    turn: Mutex<()>,
}

impl BackupPace {
    /// Waits for its turn, then reads one page; `read` gets the size in bytes.
    pub async fn read<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        clients: &Rates,
        read: impl FnOnce(u32) -> F,
    ) -> Result<T, E> {
        let _turn = self.turn.lock().await;
        let clients = clients.summary(time::unix_ms() / 1000);
        let pace = pace(clients.puts_per_s + clients.gets_per_s);
        let began = Instant::now();
        let found = read(pace.page_bytes).await?;
        sleep(began.elapsed() * pace.pause).await;
        Ok(found)
    }
}

fn pace(requests_per_s: u32) -> Pace {
    if requests_per_s < ACTIVE { IDLE } else { BUSY }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::status::metrics::rates::Kind;

    /// Of a node that answered 100 requests in the last ten seconds.
    fn busy() -> Rates {
        let rates = Rates::default();
        for _ in 0..100 {
            rates.record(time::unix_ms() / 1000 - 1, Kind::Get, Duration::ZERO);
        }
        rates
    }

    #[test]
    fn only_active_clients_slow_a_backup_down() {
        assert_eq!(pace(ACTIVE - 1), IDLE);
        assert_eq!(pace(ACTIVE), BUSY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_node_reads_one_small_page_at_a_time_with_pauses() {
        let (pace, clients, began) = (BackupPace::default(), busy(), Instant::now());
        let one_page = async |page_bytes| {
            assert_eq!(page_bytes, BUSY.page_bytes);
            let from = began.elapsed().as_secs();
            sleep(Duration::from_secs(1)).await;
            Ok::<_, ()>(from)
        };
        let (first, second) =
            tokio::join!(pace.read(&clients, one_page), pace.read(&clients, one_page));
        assert_eq!((first, second), (Ok(0), Ok(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_is_returned_at_once() {
        let began = Instant::now();
        let late = async |_| {
            sleep(Duration::from_secs(5)).await;
            Err::<(), _>("too late")
        };
        let answer = BackupPace::default().read(&busy(), late).await;
        assert_eq!((answer, began.elapsed().as_secs()), (Err("too late"), 5));
    }
}
