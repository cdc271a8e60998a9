package millstream

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"regexp"
	"strings"
)

// The markers of PKCS #8 and of OpenSSL's traditional format.
var encryptedKey = regexp.MustCompile("BEGIN ENCRYPTED PRIVATE KEY|Proc-Type: 4,ENCRYPTED")

// LoadTLS builds a configuration for [WithTLS] from PEM files. An empty caFile selects the system's
// certificate authorities (CAs). If certFile and keyFile are empty, the client presents no
// certificate.
func LoadTLS(caFile, certFile, keyFile string) (*tls.Config, error) {
	// The other errors quote the file names, which must not reveal a key.
	if strings.Contains(caFile+certFile+keyFile, "-----BEGIN") {
		return nil, newError("INVALID_CONFIG", "LoadTLS needs the names of PEM files, not their contents")
	}
	config := new(tls.Config)
	if caFile != "" {
		pem, err := os.ReadFile(caFile)
		if err != nil {
			return nil, newError("INVALID_CONFIG", "the CA certificates cannot be read: %v", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, newError("INVALID_CONFIG", "%s contains no certificate in PEM format", caFile)
		}
	}
	if certFile != "" || keyFile != "" {
		certificate, err := tls.LoadX509KeyPair(certFile, keyFile)
		if err != nil {
			if key, readErr := os.ReadFile(keyFile); readErr == nil && encryptedKey.Match(key) {
				return nil, newError("INVALID_CONFIG", "the key %q is encrypted, and keys with a passphrase are not supported: decrypt it with `openssl pkey -in KEY -out NEW_KEY`", keyFile)
			}
			return nil, newError("INVALID_CONFIG", "the certificate %q with the key %q cannot be used: %v", certFile, keyFile, err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}
