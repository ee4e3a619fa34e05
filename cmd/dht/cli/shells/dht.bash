# Completion of dht for bash. The program splits the line and quotes the candidates. Nothing is evaluated here.
__start_dht() {
	local program=${1/#\~/$HOME} kind candidate
	[[ $(type -t "$program") == alias ]] && program=dht
	COMPREPLY=()
	{
		read -r kind
		while IFS= read -r candidate; do COMPREPLY+=("$candidate"); done
	} < <("$program" __suggest bash DESCRIPTIONS "${COMP_LINE:0:COMP_POINT}" "$2" "${COMP_TYPE-}" 2>/dev/null)
	# bash 3 has no compopt.
	[[ $kind == files ]] || compopt +o default 2>/dev/null
	[[ $kind != prefixes ]] || compopt -o nospace 2>/dev/null
	return 0
}
complete -o default -F __start_dht dht
