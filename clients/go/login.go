package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	weft "deploy/weft/v1"
)

const serverName = "weft-manager"

var keyFormat = regexp.MustCompile(`^WFUSR-1-([0-9a-z]{50})-[0-9a-z]{25}@(.+)$`)

// logIn trades a user's key for a certificate, and returns a connection with that user's rights.
func logIn(ctx context.Context, key string) (*grpc.ClientConn, error) {
	parts := keyFormat.FindStringSubmatch(key)
	if parts == nil {
		return nil, errors.New("WEFT_KEY is not a key of weft user add --key")
	}
	digest, _ := new(big.Int).SetString(parts[1], 36)
	managers := strings.Split(parts[2], ",")

	// The callback takes the place of the usual verification, which needs the root beforehand.
	anonymous, err := dial(managers, &tls.Config{
		InsecureSkipVerify: true,
		VerifyConnection:   func(state tls.ConnectionState) error { return verify(state.PeerCertificates, digest) },
	})
	if err != nil {
		return nil, err
	}
	defer anonymous.Close()

	own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, own)
	if err != nil {
		return nil, err
	}
	request := &weft.UserLoginRequest{Token: key, Csr: csr, Key: true, RequestId: requestID()}
	answer, err := retry(func() (*weft.UserLoginResponse, error) {
		return weft.NewUserServiceClient(anonymous).Login(ctx, request)
	})
	if err != nil {
		return nil, fmt.Errorf("login: %w", err)
	}

	identity := tls.Certificate{PrivateKey: own}
	for block, rest := pem.Decode([]byte(answer.Certificate)); block != nil; block, rest = pem.Decode(rest) {
		identity.Certificate = append(identity.Certificate, block.Bytes)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(answer.RootCertificate))
	return dial(managers, &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{identity}})
}

// verify accepts the chain of a manager whose root has the digest in the key.
func verify(chain []*x509.Certificate, digest *big.Int) error {
	options := x509.VerifyOptions{DNSName: serverName, Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	for _, certificate := range chain {
		sum := sha256.Sum256(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Raw}))
		if new(big.Int).SetBytes(sum[:]).Cmp(digest) == 0 {
			options.Roots.AddCert(certificate)
		} else {
			options.Intermediates.AddCert(certificate)
		}
	}
	_, err := chain[0].Verify(options)
	return err
}

// dial returns a connection to the first manager that answers, and to the next when that one fails.
func dial(managers []string, config *tls.Config) (*grpc.ClientConn, error) {
	var state resolver.State
	for _, address := range managers {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	addresses := manual.NewBuilderWithScheme("weft")
	addresses.InitialState(state)
	return grpc.Dial("weft:///"+serverName,
		grpc.WithResolvers(addresses),
		grpc.WithTransportCredentials(credentials.NewTLS(config)),
		// Without pings, a wait would not notice a manager that has lost its power.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}))
}
