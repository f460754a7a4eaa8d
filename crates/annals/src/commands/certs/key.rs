//! Reads the private key of an existing CA, whichever tool wrote it.
//!
//! The signing library reads only PKCS #8 (`PRIVATE KEY`). Keys in the older formats, `RSA PRIVATE
//! KEY` and `EC PRIVATE KEY`, are wrapped in a PKCS #8 envelope here.

use rcgen::KeyPair;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

/// The algorithm identifiers of PKCS #8 in DER: RSA, and ECDSA on the curves that can sign.
const RSA: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
const P256: &[u8] =
    b"\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x22";

const SEQUENCE: u8 = 0x30;
const OCTET_STRING: u8 = 0x04;
/// The integer 0.
const VERSION: &[u8] = b"\x02\x01\x00";

/// Returns the key in a PEM file, if it can sign.
pub(super) fn read(pem: &str) -> Option<KeyPair> {
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()?;
    match &key {
        PrivateKeyDer::Pkcs1(key) => pkcs8(RSA, key.secret_pkcs1_der()),
        // A SEC1 key does not always name its curve, so try both. The wrong curve fails to parse.
        PrivateKeyDer::Sec1(key) => [P256, P384]
            .iter()
            .find_map(|curve| pkcs8(curve, key.secret_sec1_der())),
        key => KeyPair::try_from(key).ok(),
    }
}

fn pkcs8(algorithm: &[u8], key: &[u8]) -> Option<KeyPair> {
    let info = element(
        SEQUENCE,
        &[VERSION, algorithm, &element(OCTET_STRING, key)].concat(),
    );
    KeyPair::try_from(&PrivatePkcs8KeyDer::from(info)).ok()
}

/// Encodes a DER element: tag, length and content.
fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let length = &length[content.len().leading_zeros() as usize / 8..];
    let mut element = vec![tag];
    match length {
        [] => element.push(0),
        [short @ 0..0x80] => element.push(*short),
        long => {
            element.push(0x80 + long.len() as u8);
            element.extend_from_slice(long);
        }
    }
    element.extend_from_slice(content);
    element
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, SignatureAlgorithm};

    // Made by OpenSSL for this test, and used nowhere else.
    const RSA_KEY: &str = "\
        MIIEpAIBAAKCAQEAso5ymGddS7mcpFrSxYrTCw/KcsPvq5Q7QE6O0zTimmRRcHOlio32eyq6oN/HVUWpj75PXy1t9RYVPpSOehDk701r\
        hWbVkoVA1OWmM1Dfb0Mu6kpsXeGweSk1uM2A3ne8mxcB8RkGpM/GRCL7qW9tkB+gQcaNs+odhZWPk670cGzYuBX6wfuzcNvXlmeSfpXD\
        Q3NlNtGbGDuaEU4OpB6pQ883a1kkXbrhDDlgnWTEo8QG0zShPONgGaRPJRYdQIP6LtFSwsetzrSb5tBdXzQ8T9MeFjIGQZliOYOwO7/P\
        JrDK6mRRzX8LMriyyCIng4e3JIPmuwQCHbFgezwm8gJdRwIDAQABAoIBAAqn05Diwj+NoRpxzRg606NaWuOEa94aZ3rL9VwHUOqTyARk\
        8mEVXbs17pNBJ30gPiE04zmz1VcF7Vihturz7SWWwi7g1yf6SccquUNgtSTHppoWvObRXB2u5uTTZrhf/uJmehgwPSRCvfs89zXCT5CF\
        QqQKPFSbSQ26wim3DCFVU+hl5IfJkjQIXjjnCna2wEm4rnS43M28h3QpPVarcwjbCc2sUyvSh3aCJGhZ3KQxBDZ7zWlmnpZ4uM1P6FBX\
        QemvuZ0E8gFpU7B4vlhSj25OX6un4AVaY5F2LFqz132uzjyZBVk3O3vGZ11HdagI/ysuTQAjZgS+9dSd1dju/WECgYEA7D5NnGc8LDYF\
        dITKgsHZR4GqdrURV0QSMf5/uD3Be8Xy4PGfY2zgO243S3LWOYaPmA9f7+hbq53LrIoquqDaI48QTczy8jYoTTqid1QUIcRAZFVSKJa9\
        B9X2WO9/rS0tV+ho/CVJ3pag2zAXGS6Nfyv1PhgenkKYaiSFwNwr9TcCgYEAwX0iT3OMq1J+yiUaMK2JS+Cd6kqM6af09qhk2sI2k+k0\
        VWGx1/jLPvqnoJ8d9Xos4PQi/EO0rJ9/7IDSRkPKa0d6HEeMqeY5GwpofnyyzsFkH0Y9KZT4s2tbvLKtTSQ8sjZUfV+k3NFhzHyxpZG+\
        YM3ZVSaRdvWsmBv0WwnN4HECgYEAgPoy3STvkSOdLtQgy+qReZytOEn6wa4EUQ8lI61zqOOVioHgByQ197xgq+xyUM3KL7aVJiGxiqyH\
        uhdk5KdU8Pz2ZcNzEBHJRwCwGn3oz9aZYS3DwS0q3tBNwphfGGkFzGyyhJbHEaMjBwfmVHU6Ayg4qEH61WR+WdS+wWBzD1kCgYBucR7E\
        exAwOkZk3Ai3AFb+GJgKw8LrHBOXN0daFsFQbCyTD9CTlk9tA2XrKOfQ1owHW1Mc6wiV//Tk6iMcOFWyJnps6epAkEjIRoieqk7l9T1R\
        HKaMtZu/zefvLY3+GlEK6DgR2CYiZOGN9x7vguFIIDeNgxZE8LYznME9tbruAQKBgQDNW8a5eQzjCbM2XNad2odfTIr9+MswyfJwB4eU\
        DbALg35cIvN+MtcMekbmy4vW6oxcmJ7X3saIsJfpu/ow/Oh5WSh2/SgMdpXJj1/XmRJd/vF7IOEly0rc6h11IzBuE25QmlKGVdfZP7kr\
        MPfaQD4e4U9k4suLK7VN4IQp5Zy47A==";
    const P256_KEY: &str = "\
        MHcCAQEEIBpReW6hoiE0/dk1AyIY4AebGdgCNNHtuuxek/7D1eFOoAoGCCqGSM49AwEHoUQDQgAEMLfA2WMwv1m2nfRaNasZXKNhBXlU\
        lQ2gMP9Cioud8aUfcaZpNjpNI5KD3DY7mo5rOKCiKG6qWn4f3nkRmi3z2g==";
    const P384_KEY: &str = "\
        MIGkAgEBBDAsmZduL2SVPRXHYCcS2T+xqatSgNdYkvgnFQYGPfVWlTKovslmBLDSI2EpmLJPyOmgBwYFK4EEACKhZANiAASqJbGa7eUU\
        TMyXMJAyF5wwDaHk2s+Df0HCamQDLbIzjlbadKTQ2p5aIGx8FUZdLbWip8DVWwJvaRnaP+4Y3IX99QWenjA0uC7c/B3i0lDIEj4kZZpW\
        e1umaIxGHAXm1lc=";

    fn pem(label: &str, base64: &str) -> String {
        format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n")
    }

    #[track_caller]
    fn assert_signs(pem: &str, algorithm: &SignatureAlgorithm) {
        let key = read(pem).expect("a key");
        assert_eq!(key.algorithm(), algorithm);
        CertificateParams::default()
            .self_signed(&key)
            .expect("it signs");
    }

    #[test]
    fn keys_in_older_forms_sign() {
        assert_signs(&pem("RSA PRIVATE KEY", RSA_KEY), &rcgen::PKCS_RSA_SHA256);
        // As `openssl ecparam -genkey` writes them.
        let parameters = pem("EC PARAMETERS", "BggqhkjOPQMBBw==");
        assert_signs(
            &(parameters + &pem("EC PRIVATE KEY", P256_KEY)),
            &rcgen::PKCS_ECDSA_P256_SHA256,
        );
        assert_signs(
            &pem("EC PRIVATE KEY", P384_KEY),
            &rcgen::PKCS_ECDSA_P384_SHA384,
        );
        let generated = super::super::new_key().expect("a key").serialize_pem();
        assert_signs(&generated, &rcgen::PKCS_ECDSA_P256_SHA256);
    }

    #[test]
    fn unusable_keys_are_rejected() {
        for text in [
            "",
            "no PEM",
            &pem("RSA PRIVATE KEY", "AAAA"),
            &pem("ENCRYPTED PRIVATE KEY", RSA_KEY),
        ] {
            assert!(read(text).is_none(), "{text}");
        }
    }

    #[test]
    fn lengths_use_der_encoding() {
        let head = |length: usize| {
            let mut element = element(4, &vec![7; length]);
            element.truncate(element.len() - length);
            element
        };
        assert_eq!(head(0), [4, 0]);
        assert_eq!(head(127), [4, 127]);
        assert_eq!(head(128), [4, 0x81, 128]);
        assert_eq!(head(256), [4, 0x82, 1, 0]);
    }
}
