// Package cli contains the code that all dht commands share. Its files are:
//
//	program, tree, exit_status          one invocation, its command tree and its exit status
//	flags, flag_types, prefix_flag      flag groups and flag values
//	environment                         DHT_* variables
//	remote, scope                       --addr, --timeout, and the choice of the node to contact
//	errors, usage                       error messages
//	hints, foreign, spelling            suggested corrections of a command line
//	input, output, list, key_counter    files and standard input; results as text or JSON; progress
//	confirm                             prompts before destructive actions
//	help, completion, suggest, shells/  help and shell completion
//	signals, crash, platform_*          signal handling and process setup
package cli
