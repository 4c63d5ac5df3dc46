"""Credentials are derived as RFC 5802 says, and do not show up in logs."""

import base64
import hashlib
import hmac

from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism


def test_a_credential_checks_the_example_of_rfc_7677() -> None:
    salt = base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    credential = ScramCredential.of_password("user", ScramMechanism.SCRAM_SHA_256, "pencil", salt, 4096)
    nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    messages = (f"n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r={nonce}").encode()
    proof = base64.b64decode("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
    signature = hmac.digest(credential.stored_key, messages, "sha256")
    client_key = bytes(a ^ b for a, b in zip(proof, signature, strict=True))
    assert hashlib.sha256(client_key).digest() == credential.stored_key
    assert hmac.digest(credential.server_key, messages, "sha256") == base64.b64decode(
        "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    )


def test_a_credential_is_the_same_after_its_message_and_hides_its_keys() -> None:
    credential = ScramCredential.of_password("ann", ScramMechanism.SCRAM_SHA_512, "secret", b"salt")
    assert ScramCredential.from_message(credential.to_message()) == credential
    assert repr(credential) == "ScramCredential('ann', SCRAM-SHA-512)"
    assert len(credential.stored_key) == len(credential.server_key) == ScramMechanism.SCRAM_SHA_512.digest_bytes
