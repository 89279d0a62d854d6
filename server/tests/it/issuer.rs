//! An OpenID Connect issuer on loopback, whose keys and presence a test controls.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;

pub struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Key {
    pub fn new(id: &'static str) -> Key {
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap();
        Key { id, pair: EcdsaKeyPair::from_pkcs8(&P256, document.as_ref(), &random).unwrap() }
    }

    pub fn public(&self) -> &[u8] {
        self.pair.public_key().as_ref()
    }

    fn jwk(&self) -> Value {
        let (x, y) = self.public()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": BASE64.encode(x), "y": BASE64.encode(y)})
    }

    pub fn sign(&self, claims: &Value) -> String {
        let sign = |message: &[u8]| self.pair.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec();
        token(&json!({"alg": "ES256", "kid": self.id}), claims, sign)
    }
}

pub fn token(header: &Value, claims: &Value, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> String {
    let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = BASE64.encode(sign(message.as_bytes()));
    format!("{message}.{signature}")
}

pub fn now_s() -> i64 {
    server::time::now().0 / 1000
}

pub struct Issuer {
    pub url: String,
    /// The published keys. Without any, the issuer answers 503.
    keys: Arc<Mutex<Vec<Value>>>,
}

impl Issuer {
    pub fn start(keys: &[&Key]) -> Issuer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let issuer =
            Issuer { url: format!("http://{}", listener.local_addr().unwrap()), keys: Arc::default() };
        issuer.publish(keys);

        let discovery = json!({"issuer": issuer.url, "jwks_uri": format!("{}/keys", issuer.url)});
        let keys = issuer.keys.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let request = String::from_iter(lines.take_while(|line| !line.is_empty()));
                let keys = keys.lock().clone();
                let status = if keys.is_empty() { 503 } else { 200 };
                let body =
                    if request.starts_with("GET /keys ") { json!({"keys": keys}) } else { discovery.clone() };
                let _ = write!(stream, "HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n{body}");
            }
        });
        issuer
    }

    pub fn publish(&self, keys: &[&Key]) {
        *self.keys.lock() = keys.iter().map(|key| key.jwk()).collect();
    }

    /// Returns valid claims of the user `name` for the audience `sarsen`.
    pub fn claims(&self, name: &str, groups: &[&str]) -> Value {
        json!({"iss": self.url, "aud": "sarsen", "sub": "1", "email": name, "groups": groups, "exp": now_s() + 3600})
    }
}
