//! Shares one survey of the members between concurrent requests.
//!
//! One survey runs at a time. Its answer serves all requests that came before it began, and all that come
//! until it is too old. A request that is dropped ends its survey; the next one in line begins another.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::Mutex;

/// The result of the last survey of one kind.
pub struct SurveyCache<T> {
    fresh: Duration,
    last: Mutex<Option<Given<T>>>,
}

struct Given<T> {
    began: Instant,
    ended: Instant,
    answer: Arc<T>,
}

impl<T> SurveyCache<T> {
    /// Answers are reused for this long. With zero, no request gets the answer of a survey that began
    /// before it.
    pub fn new(fresh: Duration) -> Self {
        Self {
            fresh,
            last: Mutex::new(None),
        }
    }

    /// The answer of the last survey if it can be reused, otherwise of a new one.
    pub async fn recent(&self, ask: impl Future<Output = T>) -> Arc<T> {
        let asked = Instant::now();
        let mut last = self.last.lock().await;
        if let Some(given) = last.as_ref()
            && (given.began >= asked || given.ended.elapsed() < self.fresh)
        {
            return given.answer.clone();
        }
        let began = Instant::now();
        let answer = Arc::new(ask.await);
        *last = Some(Given {
            began,
            ended: Instant::now(),
            answer: answer.clone(),
        });
        answer
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::{FutureExt, future::join_all};
    use tokio::sync::Semaphore;

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn a_survey_serves_the_requests_from_before_it_began() {
        for (fresh, surveys_of_all) in [(LONG, [0, 0, 0]), (Duration::ZERO, [0, 1, 2])] {
            let (surveys, begun, go) = (
                SurveyCache::new(fresh),
                AtomicUsize::new(0),
                Semaphore::new(0),
            );
            let ask = || async {
                let number = begun.fetch_add(1, Ordering::Relaxed);
                let _turn = go.acquire().await;
                number
            };
            let mut first = Box::pin(surveys.recent(ask()));
            assert!((&mut first).now_or_never().is_none());
            let mut many = Box::pin(join_all((0..100).map(|_| surveys.recent(ask()))));
            assert!((&mut many).now_or_never().is_none());
            assert_eq!(begun.load(Ordering::Relaxed), 1, "one at a time");
            go.add_permits(1);
            assert_eq!(*first.await, surveys_of_all[0]);
            let many = many.await;
            assert!(many.iter().all(|answer| **answer == surveys_of_all[1]));
            assert_eq!(*surveys.recent(ask()).await, surveys_of_all[2]);
        }
    }

    #[tokio::test]
    async fn a_dropped_request_lets_the_next_one_run() {
        let surveys = SurveyCache::new(LONG);
        let mut gone = Box::pin(surveys.recent(std::future::pending()));
        assert!((&mut gone).now_or_never().is_none());
        drop(gone);
        assert_eq!(*surveys.recent(async { 1 }).await, 1);
    }
}
