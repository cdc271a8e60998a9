package millstream

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"
)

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
			return nil, newError("INVALID_CONFIG", "the certificate %q with the key %q cannot be used: %v", certFile, keyFile, err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}
