#compdef dht
# Completion of dht for zsh. The program splits the line, and zsh quotes the candidates. Nothing is evaluated here.
_dht() {
	local program=${${(Q)words[1]}/#\~/$HOME} kind line
	local -a lines candidates options
	lines=("${(@f)$("$program" __suggest zsh DESCRIPTIONS "${(j: :)words[1,CURRENT]}" 2>/dev/null)}")
	kind=$lines[1]
	shift lines
	if [[ $kind == files ]]; then
		compset -P 1 '-*='
		_files
		return
	fi
	[[ $kind == prefixes ]] && options=(-S '')
	for line in "${lines[@]}"; do # _describe takes CANDIDATE:DESCRIPTION
		candidates+=("${${${line//\\/\\\\}//:/\\:}/$'\t'/:}")
	done
	_describe dht candidates "${options[@]}"
}
compdef _dht dht
# Saved as _dht in $fpath, this file is the body of that function, and runs for the first completion.
if [[ $funcstack[1] == _dht ]]; then _dht; fi
