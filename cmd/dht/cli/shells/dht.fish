# Completion of dht for fish, which splits the line and quotes the candidates. Nothing is evaluated here.
function __dht_suggest
	set -l words (commandline -opc)
	set -l typed (commandline -ot)
	set -l program (string replace -r '^~' $HOME -- $words[1])
	set -l lines ($program __suggest fish DESCRIPTIONS $words "$typed" 2>/dev/null)
	if test "$lines[1]" = files
		set -l flag (string match -r -- '^-[^=]*=' "$typed")
		printf '%s\n' "$flag"(__fish_complete_path (string replace -r -- '^-[^=]*=' '' "$typed"))
	else
		printf '%s\n' $lines[2..]
	end
end
complete -c dht -e
complete -c dht -f -a '(__dht_suggest)'
