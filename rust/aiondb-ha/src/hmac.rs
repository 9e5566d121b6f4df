//! HMAC-SHA256 with a minimum length of the secret.

use hmac::{Hmac, Mac};
use sha2::Sha256;

use crate::Error;

/// The minimum length of a secret, in bytes.
const MIN_SECRET: usize = 32;

fn keyed(secret: &[u8]) -> Result<Hmac<Sha256>, Error> {
    let mac = Hmac::new_from_slice(secret).ok().filter(|_| secret.len() >= MIN_SECRET);
    mac.ok_or_else(|| Error::invalid(format!("the secret is too short: use at least {MIN_SECRET} bytes")))
}

/// Returns the HMAC-SHA256 of `data`. It fails for a secret of fewer than 32 bytes.
pub fn compute_hmac(secret: &[u8], data: &[u8]) -> Result<[u8; 32], Error> {
    Ok(keyed(secret)?.chain_update(data).finalize().into_bytes().into())
}

/// Returns `Ok` if `mac` is the HMAC-SHA256 of `data`. It compares in constant time.
pub fn verify_hmac(secret: &[u8], data: &[u8], mac: &[u8]) -> Result<(), Error> {
    keyed(secret)?.chain_update(data).verify_slice(mac).map_err(|_| {
        Error::invalid("message authentication failed: the sender has another secret, or the bytes were modified")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|b| format!("{b:02x}")).collect()
    }

    /// An example of RFC 4231.
    #[test]
    fn published_vectors() {
        let long = compute_hmac(&[0xaa; 131], b"Test Using Larger Than Block-Size Key - Hash Key First").unwrap();
        assert_eq!(hex(&long), "60e431591ee0b67f0d8a26aacbf5b77f8e0bc6213728c5140546040f0ee37f54");
    }

    #[test]
    fn rejects_parts_of_a_mac() {
        let secret = [7; 32];
        let mac = compute_hmac(&secret, b"data").unwrap();
        verify_hmac(&secret, b"data", &mac).unwrap();
        for wrong in [&mac[..31], &mac[..0], &[mac.as_slice(), &[0]].concat()] {
            assert!(verify_hmac(&secret, b"data", wrong).is_err());
        }
        assert!(compute_hmac(&secret[..31], b"data").is_err());
    }
}
