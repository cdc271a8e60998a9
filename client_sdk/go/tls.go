package millstream

import (
	"crypto/tls"
	"crypto/x509"
	"os"
)

// LoadTLS makes a configuration for [WithTLS] from PEM files. An empty caFile means the authorities
// of the system; with certFile and keyFile empty the client shows no certificate.
func LoadTLS(caFile, certFile, keyFile string) (*tls.Config, error) {
	config := new(tls.Config)
	if caFile != "" {
		pem, err := os.ReadFile(caFile)
		if err != nil {
			return nil, newError("INVALID_CONFIG", "the trusted authorities cannot be read: %v", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, newError("INVALID_CONFIG", "%s holds no certificate in PEM format", caFile)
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
