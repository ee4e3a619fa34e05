package main

import (
	"context"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
)

const (
	// completionTime is how long a shell waits for a node that completes a word.
	completionTime = time.Second
	// maxCompletions is how many words a shell shows at most.
	maxCompletions = 100
)

// shells has how to load what "dht completion SHELL" prints.
var shells = map[string]string{
	"bash": "source <(dht completion bash)", "zsh": "source <(dht completion zsh)", "fish": "dht completion fish | source",
	"powershell": "dht completion powershell | Out-String | Invoke-Expression",
}

// describeCompletion says in our words what the commands do that cobra has for shells.
func describeCompletion(root *cobra.Command) {
	root.InitDefaultCompletionCmd()
	all, _, _ := root.Find([]string{"completion"})
	all.Short = "Print a script for shell completion"
	all.Long = all.Short + " of commands, keys and node names. The packages install it. Otherwise add the line below to ~/.bashrc."
	all.Example = shells["bash"]
	for _, cmd := range all.Commands() {
		cmd.Short, cmd.Long, cmd.Example = "Print the completion script for "+cmd.Name(), "", shells[cmd.Name()]
		useOwnScript(cmd)
	}
}

// completions has what shells complete, by the name of a command's first operand.
var completions = map[string]func(ctx context.Context, c *client.Client, typed string) []string{
	"KEY": keysLike, "PREFIX": keysLike, "NAME": peersLike,
}

// complete makes a shell ask the node for the operands of a command.
func (p *program) complete(cmd *cobra.Command, node *remote) {
	_, operand, _ := strings.Cut(cmd.Use, " ")
	operand, _, _ = strings.Cut(operand, " ")
	words, several := completions[strings.Trim(operand, "[].")], strings.HasSuffix(operand, "...")
	if words == nil {
		return
	}
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) (found []string, then cobra.ShellCompDirective) {
		then = cobra.ShellCompDirectiveNoFileComp
		if len(args) > 0 && !several || p.readEnvironment(cmd.Flags()) != nil {
			return nil, then
		}
		node.timeout = completionTime
		node.address = os.Expand(node.address, func(name string) string { // the scripts expand nothing
			value, _ := p.lookup(name)
			return value
		})
		_ = node.with(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			found = words(ctx, c, typed)
			return nil
		}) // without an answer nothing is completed
		if slices.ContainsFunc(found, func(word string) bool { return strings.HasSuffix(word, keyDelimiter) }) {
			then |= cobra.ShellCompDirectiveNoSpace
		}
		return p.candidates(found), then
	}
}

// candidates returns the words that are safe to offer to a shell. Other people have chosen them.
func (p *program) candidates(words []string) (safe []string) {
	for _, word := range words {
		switch {
		case strings.HasPrefix(word, "-"): // it would be a flag, such as --all or --addr=HOST
		case !isShownAsItIs(word): // the shell would pass it on to the terminal
		case p.quotesCandidates:
			safe = append(safe, url.PathEscape(word)) // for suggest, because cobra trims spaces
		case shell.IsPlain(word): // for cobra's scripts: PowerShell's, and those saved from earlier releases
			safe = append(safe, word)
		}
	}
	return safe
}

// keyDelimiter ends what keys have in common, as in the paths of files.
const keyDelimiter = "/"

// keysLike returns how the keys go on that begin with what was typed, up to the next delimiter.
func keysLike(ctx context.Context, c *client.Client, typed string) (keys []string) {
	for r, err := range c.List(ctx, client.Listing{Prefix: typed, Delimiter: keyDelimiter}) {
		if err != nil || len(keys) == maxCompletions {
			break
		}
		if string(httpapi.AppendLine(nil, []byte(r.Key))) == r.Key { // others have to be typed with --encoded
			keys = append(keys, r.Key)
		}
	}
	return keys
}

// peersLike returns the names of peers.
func peersLike(ctx context.Context, c *client.Client, _ string) []string {
	names, _ := c.Peers(ctx) // without an answer nothing is completed
	return names
}
