"""Logins with JSON Web Tokens (JWTs). A node imports this package only if it has a JWKS."""
