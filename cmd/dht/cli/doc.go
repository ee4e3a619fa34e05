// Package cli is the frame of the command line: what the commands in the packages beside it share.
//
//	program, tree, exit_status          one invocation, its commands, and how it ends
//	flags, flag_types, prefix_flag      flag groups and flag values
//	environment                         DHT_* variables
//	remote, scope                       --addr, --timeout, the client for them, and which node it asks
//	errors, usage                       error messages
//	hints, foreign, spelling            suggestions of what to type instead
//	input, output, list, key_counter    files and standard input; results as text or JSON; progress
//	confirm                             the question before anything is destroyed
//	help, completion, suggest, shells/  help and shell completion
//	signals, crash, platform_*          the process
package cli
