package lines

import (
	"bytes"
	"errors"
	"fmt"
	"os"

	"pipelinedht/partition/excerpt"
)

// ErrUTF16 means that a file is encoded in UTF-16, as Windows PowerShell writes it.
var ErrUTF16 = errors.New("it is UTF-16, and must be UTF-8: iconv -f UTF-16 -t UTF-8 FILE converts it")

// ReadTextFile reads a file with a token, a key or certificates. It removes all byte-order marks, because encoding/pem
// would silently skip the block after one. Its errors name the file, unless the name could be a secret.
func ReadTextFile(name string) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, excerpt.HideSecretPath(err)
	}
	defer file.Close()

	text, err := ReadAll(file)
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		err = ErrUTF16
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return bytes.ReplaceAll(text, []byte("\uFEFF"), nil), nil
}
