{{- /* These compare the values with the cluster that exists. Under `helm template` and Argo CD, `lookup` finds nothing,
so docs/operations/kubernetes.md states each rule as well. */}}

{{- /* Not empty if the cluster has ever run. Until then, the numbers of nodes and controllers can be corrected. */}}
{{- define "klamm.hasFormed" -}}
{{- $name := include "klamm.name" . -}}
{{- $record := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-formed" $name) -}}
{{- $readyPods := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 -}}
{{- if or $record $readyPods }}true{{ end -}}
{{- end }}

{{- /* The number of controllers of the release, or of the volumes that an uninstall has left. Empty for a new cluster. */}}
{{- define "klamm.existingControllers" -}}
{{- if include "klamm.hasFormed" . -}}
{{- $name := include "klamm.name" . -}}
{{- $settings := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-settings" $name) | dig "data" (printf "%s-0" $name) "" -}}
{{- if $settings -}}
{{- regexFind "controller.quorum.voters=.*" $settings | splitList "@" | rest | len -}}
{{- else if lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) -}}
{{- lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-formed" $name) | dig "data" "controllers" "" -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- define "klamm.refuseFewerNodes" -}}
{{- $name := include "klamm.name" . -}}
{{- $nodes := int .Values.nodes -}}
{{- $confirmed := int .Values.shrinkTo -}}
{{- if and $confirmed (ne $confirmed $nodes) -}}
{{- /* Otherwise, an old confirmation would stay in the values and cover a later mistake. */ -}}
{{- fail (printf "shrinkTo is %d, but nodes is %d. Set shrinkTo=0, unless you are removing a node after `klamm broker drain`" $confirmed $nodes) -}}
{{- end -}}
{{- if and (not $confirmed) (include "klamm.hasFormed" .) -}}
{{- $before := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-settings" $name) | dig "data" dict | len -}}
{{- if lt $nodes $before -}}
{{- $last := sub $before 1 -}}
{{- fail (printf "nodes is %d, but this cluster has %d, and the removed brokers may hold partitions. Set nodes=%d, or remove one at a time: run `klamm broker drain %d`, and upgrade with --set nodes=%d,shrinkTo=%d. See \"Remove nodes\" in docs/operations/kubernetes.md" $nodes $before $before $last $last $last) -}}
{{- end -}}
{{- $claim := printf "data-%s-%d" $name $nodes -}}
{{- if and (not $before) (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim) -}}
{{- fail (printf "nodes is %d, but the volume claim %s shows that this cluster had more. Raise nodes, or set shrinkTo=%d if the others never ran or were removed with `klamm broker drain`" $nodes $claim $nodes) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- /* Kubernetes forbids any change to the volume template of a stateful set, with an error that names no way out. */}}
{{- define "klamm.refuseOtherStorage" -}}
{{- $name := include "klamm.name" . -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $claim := (first .spec.volumeClaimTemplates).spec -}}
{{- $size := dig "metadata" "annotations" "klamm/storage-size" $claim.resources.requests.storage . -}}
{{- $class := $claim.storageClassName | default "" -}}
{{- $hasOtherSize := ne $size (toString $.Values.storage.size) -}}
{{- $hasOtherClass := ne $class ($.Values.storage.className | default "") -}}
{{- $orphan := printf "kubectl delete statefulset %s --cascade=orphan --namespace %s" $name $.Release.Namespace -}}
{{- if and (or $hasOtherSize $hasOtherClass) (not (include "klamm.hasFormed" $)) -}}
{{- fail (printf "an upgrade cannot change storage.size or storage.className. If this cluster has never run, uninstall it, delete its volume claims data-%s-*, and install it again" $name) -}}
{{- else if $hasOtherClass -}}
{{- fail (printf "storage.className was %q, and existing volumes cannot change their class. To use another one for new volumes, run `%s`, and upgrade again" $class $orphan) -}}
{{- else if $hasOtherSize -}}
{{- fail (printf "storage.size was %s, and an upgrade alone cannot change it. Enlarge the volume claims data-%s-*, run `%s`, and upgrade again. See \"Enlarge the volumes\" in docs/operations/kubernetes.md" $size $name $orphan) -}}
{{- end -}}
{{- end -}}
{{- end }}
