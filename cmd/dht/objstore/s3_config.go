package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"

	"pipelinedht/httpapi/record/lines"
)

type s3Config struct {
	endpoint    *url.URL
	region      string // "" means look up the bucket's region
	caBundle    string // path of a PEM file; "" means the system's CAs
	credentials credentials.Provider
	partSize    int // initial part size of multipart uploads, in bytes
	dial        func(ctx context.Context, network, address string) (net.Conn, error)
}

// readS3Config reads the same variables and files as AWS's own tools, without using the network. Its errors never quote
// a value or line, which could contain a misplaced secret.
func readS3Config(getenv func(string) string) (s3Config, error) {
	profile, err := readProfile(getenv)
	if err != nil {
		return s3Config{}, err
	}

	cfg := s3Config{
		region:   cmp.Or(getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION"), profile["region"]),
		caBundle: cmp.Or(getenv("AWS_CA_BUNDLE"), profile["ca_bundle"]),
		partSize: firstPartSize,
		dial:     (&net.Dialer{Timeout: stallTimeout}).DialContext,
	}

	// The library replaces Amazon's global endpoint by that of the bucket's region.
	endpoint := cmp.Or(getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL"), profile["endpoint_url"], "https://s3.amazonaws.com")
	cfg.endpoint, err = url.Parse(endpoint)
	if err != nil || !isOrigin(cfg.endpoint) {
		return s3Config{}, errors.New("the S3 endpoint (AWS_ENDPOINT_URL) must be https://HOST[:PORT] or http://HOST[:PORT], without a user or a path")
	}

	cfg.credentials, err = chooseCredentials(getenv, profile, cfg.region)
	return cfg, err
}

func isOrigin(u *url.URL) bool {
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	return isHTTP && u.Host != "" && u.User == nil && u.RequestURI() == "/"
}

// chooseCredentials returns the first configured credential source. It avoids minio's credential chain, which hides
// errors and falls back to the instance metadata service or to anonymous requests.
func chooseCredentials(getenv func(string) string, profile map[string]string, region string) (credentials.Provider, error) {
	id := strings.TrimSpace(getenv("AWS_ACCESS_KEY_ID"))
	secret := strings.TrimSpace(getenv("AWS_SECRET_ACCESS_KEY"))
	switch {
	case id != "" && secret != "":
		token := strings.TrimSpace(getenv("AWS_SESSION_TOKEN"))
		return &credentials.Static{Value: credentials.Value{AccessKeyID: id, SecretAccessKey: secret, SessionToken: token}}, nil
	case id != "" || secret != "":
		return nil, errors.New("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither")
	case getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		return &credentials.IAM{Region: region, Endpoint: cmp.Or(getenv("AWS_ENDPOINT_URL_STS"), getenv("AWS_ENDPOINT_URL"))}, nil
	case profile["role_arn"] != "":
		return nil, errors.New("dht cannot assume the role_arn of an AWS profile: use another profile " +
			"with credential_process = aws configure export-credentials --profile NAME")
	case cmp.Or(profile["aws_access_key_id"], profile["credential_process"], profile["sso_role_name"]) != "":
		return &profileCredentials{getenv: getenv}, nil
	case cmp.Or(getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"), getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")) != "":
		return &credentials.IAM{}, nil // IAM reads these variables itself
	case strings.EqualFold(getenv("AWS_EC2_METADATA_DISABLED"), "false"):
		return &credentials.IAM{Endpoint: strings.TrimSuffix(getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")}, nil
	}
	return nil, errors.New("no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; " +
		"to use the role of an EC2 instance, set AWS_EC2_METADATA_DISABLED=false")
}

// profileCredentials reads the files again for each request, so keys can be rotated.
type profileCredentials struct {
	credentials.FileAWSCredentials
	getenv func(string) string
}

func (p *profileCredentials) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	value, err := p.FileAWSCredentials.RetrieveWithCredContext(cc)
	if err == nil {
		return value, nil
	}
	if _, err := readProfile(p.getenv); err != nil { // the library's error would quote the bad line
		return value, err
	}
	return value, fmt.Errorf("cannot get the credentials of the AWS profile: %w", err)
}

// readProfile returns the settings of the current profile.
func readProfile(getenv func(string) string) (map[string]string, error) {
	config, err := readAWSFile(getenv, "AWS_CONFIG_FILE", "config")
	if err != nil {
		return nil, err
	}
	keys, err := readAWSFile(getenv, "AWS_SHARED_CREDENTIALS_FILE", "credentials")
	if err != nil {
		return nil, err
	}

	name := cmp.Or(getenv("AWS_PROFILE"), "default")
	profile := make(map[string]string)
	if name == "default" {
		maps.Copy(profile, config.Section(name).KeysHash())
	}
	maps.Copy(profile, config.Section("profile "+name).KeysHash())
	maps.Copy(profile, keys.Section(name).KeysHash())
	if len(profile) == 0 && name != "default" {
		return nil, errors.New("the profile named by AWS_PROFILE is not in the AWS config or credentials file")
	}

	// An endpoint that is given for S3 alone overrides the general one.
	for _, section := range []string{name, "profile " + name, "services " + profile["services"]} {
		for _, line := range config.Section(section).Key("s3").NestedValues() {
			setting, value, _ := strings.Cut(line, "=")
			if strings.TrimSpace(setting) == "endpoint_url" {
				profile["endpoint_url"] = strings.TrimSpace(value)
			}
		}
	}
	return profile, nil
}

// readAWSFile parses the file that the environment variable names, or else the file in ~/.aws with the given base name.
// A missing file counts as empty.
func readAWSFile(getenv func(string) string, variable, base string) (*ini.File, error) {
	name := getenv(variable)
	home := cmp.Or(getenv("HOME"), getenv("USERPROFILE"))
	if name == "" && home == "" {
		return ini.Empty(), nil
	}

	name = cmp.Or(name, filepath.Join(home, ".aws", base))
	file, err := ini.LoadSources(ini.LoadOptions{Loose: true, AllowNestedValues: true}, name)
	if err == nil {
		_, err = ini.LooseLoad(name) // check that minio's parser settings accept the file too
	}
	if _, ok := errors.AsType[*fs.PathError](err); ok || err == nil {
		return file, err
	}
	if _, err := lines.ReadTextFile(name); errors.Is(err, lines.ErrUTF16) {
		return nil, err
	}
	return nil, fmt.Errorf("%s has a line that is neither [SECTION] nor NAME = VALUE", name)
}
