package objstore

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// testSecret matches all credentials of these tests.
var testSecret = regexp.MustCompile(`SECRET\d`)

func expectMessage(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) || testSecret.MatchString(err.Error()) {
		t.Errorf("got error %v, want %q and no secret", err, want)
	}
}

func writeFile(t *testing.T, text string) string {
	name := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(name, []byte(text), fileMode))
	return name
}

// This test only reads settings: it creates no client.
func TestS3ConfigFollowsAWSConventions(t *testing.T) {
	config := "AWS_CONFIG_FILE=" + writeFile(t, `[default]
region = r1
endpoint_url = http://default
aws_access_key_id = SECRET1
[profile nested]
services = local
credential_process = a b
[services local]
s3 =
  endpoint_url = http://nested
sts =
  endpoint_url = http://other
[profile role]
role_arn = arn
`)
	const keys = "AWS_ACCESS_KEY_ID=SECRET1 AWS_SECRET_ACCESS_KEY=SECRET2"

	for _, c := range []struct{ settings, want string }{
		{"", "no credentials"},
		{"AWS_EC2_METADATA_DISABLED=true AWS_ROLE_ARN=arn", "no credentials"},
		{"AWS_EC2_METADATA_DISABLED=false", "IAM"},
		{keys, "https://s3.amazonaws.com  *credentials.Static"},
		{config, "http://default r1 *objstore.profileCredentials"},
		{config + " AWS_PROFILE=nested", "http://nested  *objstore.processCredentials"},
		{config + " AWS_DEFAULT_REGION=r2 AWS_ENDPOINT_URL=http://all " + keys, "http://all r2 *credentials.Static"},
		{config + " AWS_DEFAULT_REGION=r2 AWS_REGION=r3 AWS_ENDPOINT_URL=http://all AWS_ENDPOINT_URL_S3=http://s3", "http://s3 r3"},
		{config + " AWS_PROFILE=role", "credential_process"},
		{config + " AWS_PROFILE=typo", "the profile named by AWS_PROFILE is not in"},
		{"AWS_SECRET_ACCESS_KEY=SECRET2", "set both"},
		{"AWS_ENDPOINT_URL=localhost:9000", "must be https://"},
		{"AWS_ENDPOINT_URL=http://localhost/bucket", "must be https://"},
		{"AWS_ENDPOINT_URL=http://SECRET1:SECRET2@localhost", "must be https://"},
		{"AWS_SHARED_CREDENTIALS_FILE=" + writeFile(t, "[default]\nSECRET2\n"), "NAME = VALUE"},
	} {
		cfg, err := readS3Config(environment(strings.Fields(c.settings)...))
		got := fmt.Sprintf("%v %s %T %v", cfg.endpoint, cfg.region, cfg.credentials, err)
		if !strings.Contains(got, c.want) || testSecret.MatchString(got) {
			t.Errorf("%s: got %s, want %s", c.settings, got, c.want)
		}
	}
}

func TestInvalidS3LocationIsRejected(t *testing.T) {
	for _, rest := range []string{"", "host:9000/bucket", "SECRET1:SECRET2/x@bucket", "bucket/a/../b", "bucket//a", "bucket/a?key=SECRET2"} {
		_, _, err := parseS3Location(s3Scheme + rest)
		expectMessage(t, err, "s3://BUCKET/PATH")
	}
}

// setOnlyAWSVariables is for the providers that read the environment of the process.
func setOnlyAWSVariables(t *testing.T, settings ...string) {
	for _, setting := range os.Environ() {
		name, _, _ := strings.Cut(setting, "=")
		if strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	for _, setting := range append(settings, testEndpoint, "HOME="+t.TempDir()) {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
}

// requireKey refuses requests that are signed with another key.
func requireKey(id string) fault {
	isWrong := func(r *http.Request) bool {
		return !strings.Contains(r.Header.Get("Authorization"), "Credential="+id+"/")
	}
	return only(isWrong, answer(http.StatusForbidden, "InvalidAccessKeyId"))
}

func TestKeysInProfileCanBeRotated(t *testing.T) {
	const profile = "[default]\naws_secret_access_key = SECRET0\naws_access_key_id"
	file := writeFile(t, profile+" = SECRET1")
	setOnlyAWSVariables(t, "AWS_SHARED_CREDENTIALS_FILE="+file)
	withS3(t, func(t *testing.T, f *fakeS3) {
		c := f.openWith(os.Getenv)
		for _, id := range []string{"SECRET1", "SECRET2"} {
			must(t, os.WriteFile(file, []byte(profile+" = "+id), fileMode))
			c.set(requireKey(id))
			expectObjects(t, c, "")
		}
		must(t, os.WriteFile(file, []byte(profile+" SECRET3"), fileMode))
		_, err := c.List(t.Context(), "")
		expectMessage(t, err, "NAME = VALUE")
	})
}

func TestCommentInProfileMustStartAWord(t *testing.T) {
	for written, want := range map[string]string{
		"a#b;c":          "a#b;c",
		"a;b # comment":  "a;b",
		"a\t; comment":   "a",
		"a ; one # two":  "a",
		`"a" # comment`:  "a",
		`"a"# comment`:   "a",
		"`a #b` # other": "a #b",
	} {
		profile := "[default]\n"
		for _, setting := range []string{"aws_access_key_id", "aws_secret_access_key", "aws_session_token", "ca_bundle"} {
			profile += setting + " = " + written + "\n"
		}
		setOnlyAWSVariables(t, "AWS_CONFIG_FILE="+writeFile(t, profile))

		cfg, err := readS3Config(os.Getenv)
		must(t, err)
		keys, err := cfg.credentials.RetrieveWithCredContext(nil)
		must(t, err)
		if got := [...]string{keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, cfg.caBundle}; got != [...]string{want, want, want, want} {
			t.Errorf("%s: got %q, want %q for each", written, got, want)
		}
	}
}

func TestEmptySessionTokenInProfileStaysEmpty(t *testing.T) {
	for _, written := range []string{`""`, "#comment"} {
		profile := "[default]\naws_access_key_id = a\naws_secret_access_key = b\naws_session_token = " + written
		setOnlyAWSVariables(t, "AWS_CONFIG_FILE="+writeFile(t, profile))

		cfg, err := readS3Config(os.Getenv)
		must(t, err)
		if keys, err := cfg.credentials.RetrieveWithCredContext(nil); err != nil || keys.SessionToken != "" {
			t.Errorf("%s: got the token %q and the error %v, want neither", written, keys.SessionToken, err)
		}
	}
}

// The home directory has no cached login, so no request is sent.
func TestMissingSSOLoginIsExplainedIfStartURLHasHash(t *testing.T) {
	for settings, wantAdvice := range map[string]bool{
		"sso_start_url = https://sso.example/start#":                  true,
		"sso_start_url = https://sso.example/start # comment":         false,
		"sso_start_url = https://sso.example/start#\nsso_session = s": false,
	} {
		setOnlyAWSVariables(t, "AWS_CONFIG_FILE="+writeFile(t, "[default]\nsso_role_name = r\nsso_account_id = 1\n"+settings))
		cfg, err := readS3Config(os.Getenv)
		must(t, err)
		_, err = cfg.credentials.RetrieveWithCredContext(nil)
		expectMessage(t, err, "aws sso login")
		if strings.Contains(fmt.Sprint(err), exportAdvice) != wantAdvice {
			t.Errorf("%q: got %v, want the advice to export the credentials: %t", settings, err, wantAdvice)
		}
	}
}

func TestWorkloadIdentityIsRefreshed(t *testing.T) {
	token := writeFile(t, "SECRET0")
	for _, source := range []struct{ settings, response, refusal string }{
		{
			"AWS_ROLE_ARN=arn AWS_ENDPOINT_URL_STS=http://127.0.0.1:9/identity AWS_WEB_IDENTITY_TOKEN_FILE=" + token,
			`<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>
			<AccessKeyId>SECRET%d</AccessKeyId><SecretAccessKey>s</SecretAccessKey><Expiration>%s</Expiration>
			</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`,
			"AWS_ROLE_ARN",
		},
		{
			"AWS_CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1:9/identity AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=" + token,
			`{"AccessKeyId": "SECRET%d", "SecretAccessKey": "s", "Expiration": "%s"}`,
			"403",
		},
	} {
		setOnlyAWSVariables(t, strings.Fields(source.settings)...)
		withS3(t, func(t *testing.T, f *fakeS3) {
			var hour atomic.Int32
			c := f.openWith(os.Getenv)
			c.set(func(w http.ResponseWriter, r *http.Request, serve serveFunc) {
				if r.URL.Path == "/identity" {
					fmt.Fprintf(w, source.response, hour.Load(), time.Now().Add(time.Hour).Format(time.RFC3339))
				} else {
					requireKey(fmt.Sprint("SECRET", hour.Load()))(w, r, serve)
				}
			})

			for range 2 {
				expectObjects(t, c, "")
				time.Sleep(time.Hour)
				hour.Add(1)
			}

			c.set(answer(http.StatusForbidden, "AccessDenied"))
			_, err := c.List(t.Context(), "")
			expectMessage(t, err, source.refusal)
		})
	}
}

func TestBundledCAsAreUsedWhenSystemHasNone(t *testing.T) {
	pool, err := loadRoots("", func() (*x509.CertPool, error) { return x509.NewCertPool(), nil })
	if err != nil || pool.Equal(x509.NewCertPool()) {
		t.Errorf("got no CAs: %v", err)
	}
}

func TestUTF16AWSFilesAreRejectedWithEncodingError(t *testing.T) {
	name := writeFile(t, "\xff\xfe[\x00a\x00]\x00\r\x00\n\x00")

	_, profileErr := readS3Config(func(string) string { return name })
	_, rootsErr := loadRoots(name, nil)

	expectMessage(t, profileErr, "it is UTF-16")
	expectMessage(t, rootsErr, "it is UTF-16")
}
