//! InfluxDB's line protocol.

use ingest::influx::{self, Options};

pub fn check(bytes: &[u8]) -> bool {
    let options = Options { default_timestamp: 1_000, database: "db", ..Options::default() };
    super::check_batch(|batch, key, limits| Ok(influx::decode(bytes, &options, batch, key, limits)?.0))
}

pub fn seeds() -> Vec<Vec<u8>> {
    let escaped = b"\xef\xbb\xbf# comment\r\nm\\ x,a\\=b=c\\,d s=\"line\nend \\\" \",n=\"2\"\r\n";
    vec![b"cpu,host=a,cpu=0 idle=99.5,n=3i,u=4u,on=true 1700000000000000000\n".to_vec(), escaped.to_vec()]
}
