//! The example data of `demo --busy`: the keys of a small web shop. Pure.
//!
//! The keys are the same in every run, so the load never adds to the first thousand.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use rand::{Rng, seq::IndexedRandom};
use serde_json::{Value, json};

const STAGES: [&str; 2] = ["prod", "staging"];
const SERVICES: [&str; 4] = ["api", "billing", "search", "web"];
const SETTINGS: [&str; 6] = ["cache", "database", "limits", "logging", "replicas", "url"];
const FLAGS: [&str; 8] = [
    "dark-mode",
    "express-checkout",
    "gift-cards",
    "live-chat",
    "new-search",
    "one-click-returns",
    "price-alerts",
    "recommendations",
];
const JOBS: [&str; 3] = ["invoices", "newsletter", "search-index"];
const PARTNERS: [&str; 6] = ["acme", "globex", "hooli", "initech", "umbrella", "wonka"];
const FIRST_NAMES: [&str; 8] = [
    "Ada", "Björn", "Chiara", "Diego", "Emeka", "Hana", "Noor", "Zoë",
];
const LAST_NAMES: [&str; 7] = [
    "Almeida", "Dubois", "Kowalski", "Meyer", "Okafor", "Sato", "Walsh",
];
const CITIES: [&str; 6] = ["Köln", "Lisbon", "Nairobi", "Osaka", "São Paulo", "Toronto"];
const PRODUCTS: [(&str, u32); 6] = [
    ("green tea", 450),
    ("espresso beans", 1_290),
    ("teapot", 2_400),
    ("milk jug", 850),
    ("hand grinder", 3_990),
    ("paper filters", 320),
];
const SESSION_TTL: Duration = Duration::from_secs(30 * 60);
const LIMIT_TTL: Duration = Duration::from_secs(10 * 60);
const FIRST_USER: usize = 1_001;
const FIRST_ORDER: usize = 88_001;
const USERS: usize = 232;
const ORDERS: usize = 366;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Cart,
    Config,
    Flag,
    Job,
    Limit,
    Order,
    ApiSession,
    WebSession,
    Thumbnail,
    User,
}

/// The number of keys of each kind.
const COUNTS: [(Kind, usize); 10] = [
    (Kind::Cart, 96),
    (Kind::Config, STAGES.len() * SERVICES.len() * SETTINGS.len()),
    (Kind::Flag, FLAGS.len()),
    (Kind::Job, JOBS.len()),
    (Kind::Limit, PARTNERS.len()),
    (Kind::Order, ORDERS),
    (Kind::ApiSession, 37),
    (Kind::WebSession, 164),
    (Kind::Thumbnail, 40),
    (Kind::User, USERS),
];

/// One key.
#[derive(Debug, Clone, Copy)]
pub struct Example {
    pub kind: Kind,
    number: usize,
}

/// All examples. The folders take turns, so that each has keys from the first moment.
pub fn all() -> Vec<Example> {
    let of_kind = |(kind, count)| (0..count).map(move |number| Example { kind, number });
    let mut all: Vec<Example> = COUNTS.into_iter().flat_map(of_kind).collect();
    all.sort_by_key(|example| example.number);
    all
}

impl Example {
    pub fn key(self) -> String {
        let n = self.number;
        // an odd factor gives each number its own ID
        let session = (n as u32 + 1).wrapping_mul(0x9e37_79b1);
        match self.kind {
            Kind::Cart => format!("cart:{}", FIRST_USER + 2 * n),
            Kind::Config => {
                let (stage, service, setting) = config_path(n);
                format!("config/{stage}/{service}/{setting}")
            }
            Kind::Flag => format!("flag:{}", FLAGS[n]),
            Kind::Job => format!("job:{}", JOBS[n]),
            Kind::Limit => format!("limit:api:{}", PARTNERS[n]),
            Kind::Thumbnail => format!("thumb:{}", 501 + n),
            Kind::Order => format!("order:{}", FIRST_ORDER + n),
            Kind::ApiSession => format!("session:api:{:08x}", !session),
            Kind::WebSession => format!("session:web:{session:08x}"),
            Kind::User => format!("user:{}", FIRST_USER + n),
        }
    }

    /// How often it is used, compared with the others of its kind.
    pub fn popularity(self) -> u32 {
        match (self.kind, self.number) {
            (Kind::Flag | Kind::User, 0) => 40,
            (Kind::Limit, 0) => 20,
            (Kind::Limit, 1) => 6,
            _ => 1,
        }
    }

    pub fn ttl(self) -> Option<Duration> {
        match self.kind {
            Kind::ApiSession | Kind::WebSession => Some(SESSION_TTL),
            Kind::Limit => Some(LIMIT_TTL),
            _ => None,
        }
    }

    pub fn value(self, rng: &mut impl Rng) -> Value {
        let n = self.number;
        let user = n * 7 % USERS;
        match self.kind {
            Kind::Cart => {
                let (items, total) = basket(rng);
                json!({"user": FIRST_USER + 2 * n, "items": items, "total": total})
            }
            Kind::Config => config(n),
            Kind::Flag => {
                let percent = [100, 25, 0, 50][n % 4];
                json!({"enabled": percent > 0, "rollout_percent": percent})
            }
            Kind::Job => json!({"schedule": format!("0 {} * * *", n + 2), "last_result": "ok"}),
            Kind::Limit => json!({"used": rng.random_range(0..1_000), "of": 1_000}),
            Kind::Thumbnail => {
                let mut image = vec![0_u8; 3_000 + n * 997 % 9_000];
                rng.fill(image.as_mut_slice());
                json!({"format": "webp", "width": 160, "image": STANDARD.encode(image)})
            }
            Kind::Order => {
                let (items, total) = basket(rng);
                let status = ["paid", "packed", "shipped", "delivered"].choose(rng);
                json!({
                    "user": FIRST_USER + user,
                    "status": status,
                    "items": items,
                    "total": total,
                    "ship_to": {"name": name(user), "city": city(user)},
                })
            }
            Kind::ApiSession => json!({
                "client": format!("partner-{}", n % 9 + 1),
                "scopes": ["orders:read", "stock:read"],
                "requests_left": rng.random_range(0..5_000),
            }),
            Kind::WebSession => {
                let (items, total) = basket(rng);
                let coupon = rng.random_ratio(1, 4).then_some("WELCOME10");
                let order = FIRST_ORDER + rng.random_range(0..ORDERS);
                json!({
                    "user": FIRST_USER + user,
                    "name": name(user),
                    "city": city(user),
                    "roles": roles(user),
                    "cart": {"items": items.len(), "total": total, "coupon": coupon},
                    "last_page": format!("/orders/{order}"),
                    "remember": !n.is_multiple_of(3),
                })
            }
            Kind::User => json!({
                "name": name(n),
                "email": format!("customer{}@example.com", FIRST_USER + n),
                "city": city(n),
                "roles": roles(n),
                "newsletter": n.is_multiple_of(2),
            }),
        }
    }
}

fn name(user: usize) -> String {
    let first = FIRST_NAMES[user % FIRST_NAMES.len()];
    format!("{first} {}", LAST_NAMES[user % LAST_NAMES.len()])
}

fn city(user: usize) -> &'static str {
    CITIES[user % CITIES.len()]
}

fn roles(user: usize) -> &'static [&'static str] {
    &["buyer", "reviewer"][..=user % 2]
}

/// Some products, and their total price.
fn basket(rng: &mut impl Rng) -> (Vec<Value>, f64) {
    let count = rng.random_range(1..=3);
    let (mut items, mut cents) = (Vec::new(), 0);
    for (product, price) in PRODUCTS.choose_multiple(rng, count) {
        let quantity: u32 = rng.random_range(1..=3);
        items.push(json!({"product": product, "quantity": quantity}));
        cents += quantity * price;
    }
    (items, f64::from(cents) / 100.0)
}

/// The database settings of production, with the values of staging.
pub fn bad_deploy() -> Vec<(String, Value)> {
    let mut all = all();
    all.retain(|e| {
        e.kind == Kind::Config && matches!(config_path(e.number), ("prod", _, "database"))
    });
    // the same setting of staging has the next number
    all.iter()
        .map(|e| (e.key(), config(e.number + 1)))
        .collect()
}

/// Stage, service and setting.
fn config_path(n: usize) -> (&'static str, &'static str, &'static str) {
    let (stage, rest) = (n % STAGES.len(), n / STAGES.len());
    let (service, setting) = (rest % SERVICES.len(), rest / SERVICES.len());
    (STAGES[stage], SERVICES[service], SETTINGS[setting])
}

fn config(n: usize) -> Value {
    let (stage, service, setting) = config_path(n);
    let is_prod = stage == "prod";
    let scale = if is_prod { 4 } else { 1 };
    match setting {
        "cache" => json!({"megabytes": 128 * scale, "ttl_seconds": 300}),
        "database" => json!({
            "host": format!("db.{stage}.example.com"),
            "name": service,
            "pool": {"min": 2, "max": 10 * scale},
        }),
        "limits" => json!({"requests_per_second": 250 * scale, "timeout_ms": 1_500}),
        "logging" => json!({"level": if is_prod { "info" } else { "debug" }, "json": is_prod}),
        "replicas" => json!(scale),
        _ => json!(format!("https://{service}.{stage}.example.com")),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_thousand_distinct_keys_have_small_values() {
        let keys: BTreeSet<String> = all().into_iter().map(Example::key).collect();
        assert_eq!((keys.len(), all().len()), (1_000, 1_000));
        for example in all() {
            let value = example.value(&mut rand::rng()).to_string();
            let is_image = example.kind == Kind::Thumbnail;
            assert!(
                value.len() < if is_image { 20_000 } else { 400 },
                "{}: {value}",
                example.key()
            );
        }
    }

    #[test]
    fn the_first_keys_show_every_folder() {
        let first: Vec<Kind> = all()
            .iter()
            .take(COUNTS.len())
            .map(|example| example.kind)
            .collect();
        assert_eq!(first, COUNTS.map(|(kind, _)| kind));
    }
}
