# Completion of ticketing for bash. The program itself knows what may come next;
# where it knows nothing, bash completes file names.
_ticketing() {
	local i
	for ((i = 1; i < COMP_CWORD; i++)); do
		[[ ${COMP_WORDS[i]} == -- ]] || continue
		# ticketing lock KEY -- CMD ARG...
		if declare -F _command_offset >/dev/null; then
			_command_offset $((i + 1))
		elif ((i + 1 == COMP_CWORD)); then
			COMPREPLY=($(compgen -c -- "${COMP_WORDS[COMP_CWORD]}"))
		fi
		return
	done

	# COMP_WORDS is split at = and : too; the program wants whole arguments.
	local words line=${COMP_LINE:0:COMP_POINT}
	read -ra words <<<"$line"
	[[ $line == *[[:space:]] ]] && words+=("")
	local current=${words[${#words[@]} - 1]} before= word rest
	[[ $current == *=* ]] && before=${current%%=*}=
	local program=${words[0]}
	if [[ $program =~ ^[[:alnum:]_.~/\$+-]+$ ]]; then # only ~ and variables can expand in this
		eval "program=$program"
	fi
	COMPREPLY=()
	while IFS=$'\t' read -r word rest; do
		COMPREPLY+=("${word#"$before"}")
	done < <("$program" complete -- "${words[@]:1}" 2>/dev/null)
}
complete -o default -F _ticketing ticketing
