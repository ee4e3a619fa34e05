package cli

import (
	"context"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/term"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
)

const (
	// completionTimeout bounds how long a shell waits for the node.
	completionTimeout = time.Second
	// maxCompletions is the maximum number of keys offered to the shell.
	maxCompletions = 100
)

// loadCommands maps each shell to the command that loads its completion script.
var loadCommands = map[string]string{
	"bash": "source <(dht completion bash)", "zsh": "source <(dht completion zsh)", "fish": "dht completion fish | source",
	"powershell": "dht completion powershell | Out-String | Invoke-Expression",
}

// setupCompletion adds cobra's completion commands, with our help texts and scripts.
func setupCompletion(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	all, _, _ := root.Find([]string{"completion"})
	all.Short = "Print a script for shell completion"
	all.Long = all.Short + " of commands, keys and node names. " +
		"The dht packages install this script. Otherwise add the example below to ~/.bashrc."
	all.Example = loadCommands["bash"]

	for _, cmd := range all.Commands() {
		cmd.Short = "Print the completion script for " + cmd.Name()
		cmd.Long = ""
		cmd.Example = loadCommands[cmd.Name()]
		useOwnScript(cmd)
	}
}

// completers maps the name of a command's first operand to the function that completes it.
var completers = map[string]completer{
	"KEY": completeKeys, "PREFIX": completeKeys, "NAME": completePeers,
}

// completer returns the possible completions of a partly typed word.
type completer func(ctx context.Context, c *client.Client, typed string) []string

// RegisterCompletion sets up shell completion of cmd's operands and --prefix, with keys or node names fetched from the
// node.
func (p *Program) RegisterCompletion(cmd *cobra.Command, node *Remote) {
	if cmd.Flags().Lookup("prefix") != nil {
		_ = cmd.RegisterFlagCompletionFunc("prefix", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
			return p.complete(cmd, node, completeKeys, typed)
		}) // fails only for a flag that does not exist
	}

	_, operand, _ := strings.Cut(cmd.Use, " ")
	operand, _, _ = strings.Cut(operand, " ")
	candidates := completers[strings.Trim(operand, "[].")]
	several := strings.HasSuffix(operand, "...")
	if candidates == nil {
		return
	}

	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 && !several {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return p.complete(cmd, node, candidates, typed)
	}
}

// complete queries the node for completions. It returns no completions if the query fails.
func (p *Program) complete(cmd *cobra.Command, node *Remote, candidates completer, typed string) (found []string, directive cobra.ShellCompDirective) {
	directive = cobra.ShellCompDirectiveNoFileComp
	if p.readEnvironment(cmd) != nil {
		return nil, directive
	}

	node.Timeout = completionTimeout
	node.Address = os.Expand(node.Address, func(name string) string { // our shell scripts pass $VAR unexpanded
		value, _ := p.LookupEnv(name)
		return value
	})

	_ = node.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
		found = candidates(ctx, c, typed)
		return nil
	})

	if slices.ContainsFunc(found, func(word string) bool { return strings.HasSuffix(word, keyDelimiter) }) {
		directive |= cobra.ShellCompDirectiveNoSpace
	}
	return p.safeCandidates(found), directive
}

// safeCandidates returns the candidates that are safe to offer to a shell. Keys and node names are untrusted input,
// because other users may have chosen them.
func (p *Program) safeCandidates(candidates []string) (safe []string) {
	for _, word := range candidates {
		switch {
		case strings.HasPrefix(word, "-"): // would be parsed as a flag, such as --all or --addr=HOST
		case !term.IsSafe(word): // the shell would print its control characters to the terminal
		case p.quotesCandidates:
			safe = append(safe, url.PathEscape(word)) // escaped because cobra trims spaces; suggest decodes it
		// Cobra's stock scripts quote unsafely, so offer them only words that need no quoting. PowerShell uses a stock
		// script, and users of other shells may have saved one from an older release.
		case shell.IsPlain(word):
			safe = append(safe, word)
		}
	}
	return safe
}

// keyDelimiter separates the levels of a key, as in a file path.
const keyDelimiter = "/"

// completeKeys returns the keys that start with typed, each truncated after its next delimiter.
func completeKeys(ctx context.Context, c *client.Client, typed string) (keys []string) {
	for r, err := range c.List(ctx, client.Listing{Prefix: typed, Delimiter: keyDelimiter}) {
		if err != nil || len(keys) == maxCompletions {
			break
		}
		if string(httpapi.AppendLine(nil, []byte(r.Key))) == r.Key { // skip keys that need --encoded
			keys = append(keys, r.Key)
		}
	}
	return keys
}

func completePeers(ctx context.Context, c *client.Client, _ string) []string {
	names, _ := c.Peers(ctx) // on an error there are no candidates
	return names
}
