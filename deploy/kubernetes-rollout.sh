#!/bin/sh
# Replaces the outdated pods of a StatefulSet one at a time, and only while the cluster can spare one. Run it after
# "helm upgrade", "kubectl apply" or "kubectl rollout restart". It is safe to interrupt and to run again.
#
#   deploy/kubernetes-rollout.sh [KUBECTL FLAGS, such as -n NAMESPACE]
#
# ROLLOUT_STATEFULSET names the StatefulSet (default dht). The script gives up with status 1 after ROLLOUT_TIMEOUT
# seconds without progress (default 900).
set -eu

name=${ROLLOUT_STATEFULSET:-dht}
timeout=${ROLLOUT_TIMEOUT:-900}
namespace=$(kubectl "$@" get statefulset "$name" -o 'jsonpath={.metadata.namespace}')
deadline=$(($(date +%s) + timeout))
reported=

# replace_next stops the pod $next, unless another has taken its name meanwhile. Its arguments are kubectl's flags.
replace_next() {
	path=/api/v1/namespaces/$namespace/pods/$next
	options=$(printf '{"preconditions":{"uid":"%s"}}' "$next_uid")
	if [ "$replicas" -eq 1 ] && [ -n "$unready" ]; then
		# The PodDisruptionBudget allows no eviction while no pod is ready, though there is nothing left to protect.
		echo "$options" | kubectl "$@" delete --raw "$path" -f -
	else
		# Unlike a delete, an eviction obeys the PodDisruptionBudget. So a drain cannot take another pod meanwhile.
		printf '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"%s"},"deleteOptions":%s}' "$next" "$options" |
			kubectl "$@" create --raw "$path/eviction" -f -
	fi
}

while :; do
	state=$(kubectl "$@" get statefulset "$name" \
		-o 'jsonpath={.metadata.generation} {.status.observedGeneration} {.spec.replicas} {.status.updateRevision}')
	read -r generation observed replicas revision <<-END
		$state
	END
	# Each line is: name, UID, revision, and a time if the pod is terminating.
	pods=$(kubectl "$@" get pods -l "app=$name" -o 'jsonpath={range .items[*]}{.metadata.name} {.metadata.uid} {.metadata.labels.controller-revision-hash} {.metadata.deletionTimestamp}{"\n"}{end}')

	# Each node is asked itself, because Kubernetes calls a pod ready for almost a minute after its machine died.
	unready='' next='' next_uid='' ordinal=0
	while [ "$ordinal" -lt "$replicas" ]; do
		pod=$name-$ordinal ordinal=$((ordinal + 1))
		read -r _ uid pod_revision terminating <<-END
			$(echo "$pods" | grep "^$pod " || true)
		END
		if [ -z "$uid" ] || [ -n "$terminating" ]; then
			unready="$unready $pod"
			continue
		fi
		kubectl "$@" exec "$pod" -c dht -- /usr/bin/dht ready --timeout 5s >/dev/null 2>&1 || unready="$unready $pod"
		# A pod that is down goes first. That costs nothing, and it is how a broken update is rolled back.
		if [ "$pod_revision" != "$revision" ] && [ "$unready" != " $next" ]; then
			next=$pod next_uid=$uid
		fi
	done

	if [ "$generation" != "$observed" ]; then
		waiting='Kubernetes has not seen the change yet'
	elif [ -n "$unready" ] && [ "$unready" != " $next" ]; then
		waiting="not ready:$unready"
	elif [ -z "$next" ]; then
		echo 'all pods are up to date and ready'
		exit 0
	elif waiting=$(replace_next "$@" 2>&1 >/dev/null); then
		echo "replacing $next"
		deadline=$(($(date +%s) + timeout))
		continue
	fi

	if [ "$(date +%s)" -ge "$deadline" ]; then
		echo "no progress for $timeout s ($waiting): fix that and run this script again" >&2
		exit 1
	fi
	[ "$waiting" = "$reported" ] || echo "waiting: $waiting"
	reported=$waiting
	sleep 2
done
