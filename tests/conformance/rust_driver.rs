//! The driver of the Rust client. It runs inside the suite, and has the commands of `README.md`.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{TryStreamExt, future::join_all};
use ringmaster_client::{
    Client, Context, Error, ErrorKind, Event, LiveMap, Lock, Outcome, Registration, Result, Watch,
    Write,
};
use ringmaster_shared::json_text::JsonText;
use serde_json::{Map, Value, json};
use tokio::{sync::mpsc, task::JoinSet, time::timeout};

enum Object {
    Client(Client),
    Watch(Watch),
    Map(LiveMap<Value>),
    Lock(Lock),
    Registration(Registration),
}

#[derive(Default)]
struct Objects(Mutex<HashMap<u64, Object>>);

pub async fn serve(mut commands: mpsc::UnboundedReceiver<Value>, deliver: impl Fn(Value)) {
    let objects = Arc::new(Objects::default());
    let (mut tasks, mut running) = (JoinSet::new(), HashMap::new());
    loop {
        tokio::select! {
            command = commands.recv() => {
                let Some(command) = command else { return };
                let id = number(&command["id"]);
                if command["op"] == "cancel" {
                    running.get(&number(&command["on"])).map(tokio::task::AbortHandle::abort);
                    deliver(json!({"id": id}));
                    continue;
                }
                let objects = objects.clone();
                running.insert(id, tasks.spawn(async move { objects.execute(&command).await }));
            }
            Some(ended) = tasks.join_next_with_id() => {
                let (task, mut reply) = match ended {
                    Ok((task, Ok(result))) => (task, json!({"ok": result})),
                    Ok((task, Err(error))) => (task, json!({"error": describe(&error)})),
                    Err(error) if error.is_cancelled() => (error.id(), json!({"ok": "cancelled"})),
                    Err(error) => (error.id(), json!({"crash": error.to_string()})),
                };
                let command = running.extract_if(|_, running| running.id() == task).next();
                reply["id"] = json!(command.expect("it was running").0);
                deliver(reply);
            }
        }
    }
}

/// In seconds, of the whole suite.
fn cpu_time() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("readable");
    let (_, fields) = stat.rsplit_once(") ").expect("a name");
    let ticks = fields
        .split(' ')
        .skip(11)
        .take(2)
        .flat_map(str::parse::<f64>);
    ticks.sum::<f64>() / 100.0
}

fn number(value: &Value) -> u64 {
    value.as_u64().expect("a number")
}

fn seconds(value: &Value) -> Option<Duration> {
    value.as_f64().map(Duration::from_secs_f64)
}

fn context(value: &Value) -> Option<Context> {
    value.as_str().map(|text| text.to_owned().into())
}

fn outcome(error: &Error) -> &'static str {
    match error.outcome() {
        Outcome::NotStored => "none",
        Outcome::Stored => "stored",
        Outcome::Unknown => "unknown",
    }
}

fn describe(error: &Error) -> Value {
    let request_id = error.body().map(|body| &body.request_id);
    json!({"outcome": outcome(error), "code": error.code(), "request_id": request_id, "message": error.to_string()})
}

impl Objects {
    fn keep(&self, id: &Value, object: Object) {
        let mut all = self.0.lock().expect("not poisoned");
        all.insert(number(id), object);
    }

    fn take(&self, id: &Value) -> Object {
        let object = self.0.lock().expect("not poisoned").remove(&number(id));
        object.expect("an object")
    }

    async fn execute(&self, command: &Value) -> Result<Value> {
        let on = &command["on"];
        match command["op"].as_str().expect("an operation") {
            "open" => self.keep(&command["id"], Object::Client(open(command)?)),
            "cpu_time" => return Ok(json!(cpu_time())),
            "next" => {
                let Object::Watch(mut watch) = self.take(on) else {
                    panic!("not a watch");
                };
                let event = watch.next().await.expect("no end without an error")?;
                self.keep(on, Object::Watch(watch));
                return describe_event(event);
            }
            "release" => match self.take(on) {
                Object::Lock(lock) => drop(lock.release().await),
                Object::Registration(registration) => drop(registration.deregister().await),
                _ => {}
            },
            "exit" => {
                let Object::Lock(lock) = self.take(on) else {
                    panic!("not a lock");
                };
                let was_held = lock.check().is_ok();
                let is_lost = lock.release().await == Ok(false) || !was_held;
                return Ok(json!(
                    (is_lost && command["fails"] != true).then_some("lost")
                ));
            }
            op => {
                let client = match &self.0.lock().expect("not poisoned")[&number(on)] {
                    Object::Client(client) => client.clone(),
                    object => return Ok(inspect(object)),
                };
                if op == "burst" {
                    return Ok(self.burst(&client, command).await);
                }
                return self.call(&client, op, command).await;
            }
        }
        Ok(Value::Null)
    }

    async fn burst(&self, client: &Client, burst: &Value) -> Value {
        let command = &burst["command"];
        let op = command["op"].as_str().expect("an operation");
        let calls = (0..number(&burst["count"])).map(|_| self.call(client, op, command));
        let mut outcomes = HashMap::<_, u64>::new();
        for result in join_all(calls).await {
            let outcome = result.as_ref().map_or_else(outcome, |_| "ok");
            *outcomes.entry(outcome).or_default() += 1;
        }
        json!(outcomes)
    }

    async fn call(&self, client: &Client, op: &str, command: &Value) -> Result<Value> {
        let key = command["key"].as_str().expect("a key or prefix");
        let ttl = || seconds(&command["ttl"]).expect("a TTL");
        let object = match op {
            "get" => return get(client, key).await,
            "put" => {
                let put = match serde_json::from_value::<Vec<u8>>(command["bytes"].clone()) {
                    Ok(bytes) => client.put_bytes(key, bytes),
                    Err(_) => client.put(key, &command["value"]),
                };
                return write(put, command).await;
            }
            "delete" => return write(client.delete(key), command).await,
            "renew" => return Ok(json!({"fence": client.renew(key, ttl()).await?.fence})),
            "append" => {
                return append(client, key, command)
                    .await
                    .map(|all| json!(all.len()));
            }
            "list" => return Ok(json!(client.list(key).try_collect::<Vec<_>>().await?)),
            "items" => {
                let items = client
                    .items::<Value>(key)
                    .map_ok(|(key, entry)| (key, entry.value));
                return Ok(json!(items.try_collect::<Vec<_>>().await?));
            }
            "watch" => Object::Watch(client.watch_prefix(key).await?),
            "watch_key" => Object::Watch(client.watch_key(key).await?),
            "live_map" => Object::Map(match seconds(&command["linger"]) {
                Some(linger) => client.live_map_lingering(key, linger).await?,
                None => client.live_map(key).await?,
            }),
            "register" => {
                Object::Registration(client.register(key, &command["value"], ttl()).await?)
            }
            "lock" | "with_lock" => {
                let lock = match seconds(&command["timeout"]).unwrap_or(Duration::MAX) {
                    Duration::ZERO => client.try_lock(key, "driver", ttl()).await?,
                    limit => {
                        let lock = timeout(limit, client.lock(key, "driver", ttl())).await;
                        lock.ok().transpose()?
                    }
                };
                let Some(lock) = lock else {
                    return Ok(json!("busy"));
                };
                Object::Lock(lock)
            }
            other => panic!("unknown operation {other}"),
        };
        self.keep(&command["id"], object);
        Ok(Value::Null)
    }
}

fn open(settings: &Value) -> Result<Client> {
    let endpoints = settings["endpoints"].as_array().expect("endpoints");
    let mut builder = Client::builder(endpoints.iter().filter_map(Value::as_str));
    for (name, value) in settings.as_object().expect("an object") {
        let (text, time) = (value.as_str(), seconds(value));
        builder = match (name.as_str(), text, time) {
            ("ca_file", Some(path), _) => builder.ca_file(path),
            ("token_file", Some(path), _) => builder.token_file(path),
            ("token", Some(token), _) => builder.token(token),
            ("timeout", _, Some(time)) => builder.timeout(time),
            ("retry_for", _, Some(time)) => builder.retry_for(time),
            _ => builder,
        };
    }
    builder.build()
}

async fn get(client: &Client, key: &str) -> Result<Value> {
    Ok(match client.get::<Value>(key).await {
        Err(error) if error.kind() == ErrorKind::WrongType => {
            json!({"bytes": client.get_bytes(key).await?.map(|entry| entry.value)})
        }
        read => json!(read?.map(|entry| {
            let ttl = entry.ttl.map(|ttl| ttl.as_secs_f64());
            json!({"value": entry.value, "siblings": entry.siblings, "context": entry.context, "ttl": ttl})
        })),
    })
}

async fn write(mut write: Write<'_>, options: &Value) -> Result<Value> {
    if let Some(context) = context(&options["if_match"]) {
        write = write.if_match(&context);
    }
    if let Some(context) = context(&options["context"]) {
        write = write.superseding(&context);
    }
    if let Some(ttl) = seconds(&options["ttl"]) {
        write = write.ttl(ttl);
    }
    if options["if_absent"] == true {
        write = write.if_absent();
    }
    if options["keep_ttl"] == true {
        write = write.keep_ttl();
    }
    let receipt = write.send().await?;
    Ok(json!({"context": receipt.context, "fence": receipt.fence}))
}

async fn append(client: &Client, key: &str, command: &Value) -> Result<Vec<JsonText>> {
    let change = |old: Option<Vec<JsonText>>| {
        let mut items = old.unwrap_or_default();
        items.push((&command["value"]).into());
        items
    };
    match seconds(&command["ttl"]) {
        Some(ttl) => client.update_expiring(key, ttl, change).await,
        None => client.update(key, change).await,
    }
}

fn describe_event(event: Event) -> Result<Value> {
    Ok(match event {
        Event::Put(put) => json!(["put", put.key, put.entry::<Value>()?.value]),
        Event::Delete { key } => json!(["delete", key]),
        Event::Reset => json!(["reset"]),
        Event::Synced { .. } => json!(["synced"]),
        _ => json!(["stale"]),
    })
}

/// The reply to `state`.
fn inspect(object: &Object) -> Value {
    match object {
        Object::Lock(lock) => json!({"held": lock.check().is_ok(), "fence": lock.fence()}),
        Object::Map(map) => {
            let snapshot = map.snapshot();
            let values = snapshot.iter().map(|(k, v)| (k.to_owned(), v.clone()));
            json!({"values": values.collect::<Map<_, _>>(), "age": map.age().as_secs_f64()})
        }
        Object::Registration(registration) => json!({"failing": registration.error().is_some()}),
        Object::Client(_) | Object::Watch(_) => panic!("it has no state"),
    }
}
