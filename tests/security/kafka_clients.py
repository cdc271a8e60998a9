"""How Kafka's clients log in with PLAIN. The password may be a token."""

from tests.fakes.kafka_client import KafkaClient
from tests.security.kafka_requests import codes, request


def logged_in(address, token, client_id="test"):
    """Return a connection for single requests."""
    client = KafkaClient(address, client_id=client_id)
    assert codes(client.call(request("sasl_handshake", 1, {"mechanism": "PLAIN"}))) == {0}
    message = {"auth_bytes": f"\0token\0{token}".encode()}
    assert codes(client.call(request("sasl_authenticate", 2, message))) == {0}
    return client


def confluent_settings(secured, password, user="token"):
    return {
        "bootstrap.servers": secured.cluster.kafka_bootstrap,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": user,
        "sasl.password": password,
    }


def python_settings(secured, password, user="token"):
    """The keyword arguments for aiokafka and kafka-python."""
    return {
        "bootstrap_servers": secured.cluster.kafka_bootstrap,
        "security_protocol": "SASL_PLAINTEXT",
        "sasl_mechanism": "PLAIN",
        "sasl_plain_username": user,
        "sasl_plain_password": password,
    }
