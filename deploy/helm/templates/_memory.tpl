{{/*
dht.goMemLimit returns GOMEMLIMIT for a container's memory limit. The container is also charged for socket buffers, and a
node exceeds its own limit if all of its budgets are full at once. So a third of the container, and at least 256 MiB, stays
free. See docs/operations/sizing.md.
*/}}
{{- define "dht.goMemLimit" -}}
{{- $quantity := toString . }}
{{- $number := regexFind "^[0-9.]+([eE][-+]?[0-9]+)?" $quantity }}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $mib := int (divf (mulf $number (get $units (trimPrefix $number $quantity))) 1048576) }}
{{- if lt $mib 512 }}
  {{- fail (printf "resources.limits.memory is %s, but a node needs at least 512Mi: 256Mi for itself, and as much for socket buffers and peaks" $quantity) }}
{{- end }}
{{- min (sub $mib 256) (div (mul $mib 2) 3) }}MiB
{{- end }}
