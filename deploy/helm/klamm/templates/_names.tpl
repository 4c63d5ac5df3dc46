{{- define "klamm.name" -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{- /* A value as a quoted string. Its argument is a list of the value's name, and the value. */}}
{{- define "klamm.text" -}}
{{- if kindIs "float64" (last .) -}}
{{- /* Helm has already read 1.10 as 1.1, so the text is lost. */ -}}
{{- fail (printf "%s is a number, which Helm may have changed; put it in quotes" (first .)) -}}
{{- end -}}
{{- last . | toString | quote -}}
{{- end }}

{{- /* Labels or annotations as YAML, in which every value is a string. Its argument is like that of klamm.text. */}}
{{- define "klamm.texts" -}}
{{- $lines := list -}}
{{- range $key, $value := last . -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $text := include "klamm.text" (list (printf "%s: %s" (first $) $key) $value) -}}
{{- $lines = append $lines (printf "%s: %s" (quote $key) $text) -}}
{{- end -}}
{{- end -}}
{{- join "\n" $lines -}}
{{- end }}

{{- define "klamm.podLabels" -}}
{{- range $key := list "app.kubernetes.io/name" "app.kubernetes.io/instance" "klamm/own-machine" -}}
{{- if hasKey $.Values.podLabels $key -}}
{{- fail (printf "podLabels: take out %s, because the chart finds its pods by that label" $key) -}}
{{- end -}}
{{- end -}}
{{- include "klamm.texts" (list "podLabels" .Values.podLabels) -}}
{{- end }}

{{- define "klamm.selector" -}}
app.kubernetes.io/name: klamm
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "klamm.labels" -}}
{{ include "klamm.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{- /* Its argument is a list of the chart's own labels as YAML, and the values. The user's labels win. */}}
{{- define "klamm.serviceMonitorLabels" -}}
{{- $added := include "klamm.texts" (list "serviceMonitorLabels" (last .).serviceMonitorLabels) | fromYaml -}}
{{- mergeOverwrite (first . | fromYaml) $added | toYaml -}}
{{- end }}

{{- /* Another name, so that nothing which selects nodes selects the registry. */}}
{{- define "klamm.registrySelector" -}}
app.kubernetes.io/name: klamm-registry
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "klamm.registryLabels" -}}
{{ include "klamm.registrySelector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{- /* How many of the first nodes are controllers. A cluster that has run keeps its number. */}}
{{- define "klamm.controllers" -}}
{{- $had := int (include "klamm.existingControllers" .) -}}
{{- $count := int (.Values.controllers | default $had | default (ternary 1 3 (lt (int .Values.nodes) 3))) -}}
{{- if and $had (ne $had $count) -}}
{{- fail (printf "controllers cannot change: this cluster has %d" $had) -}}
{{- end -}}
{{- if not (has $count (list 1 3 5)) -}}
{{- fail "controllers must be 1, 3 or 5" -}}
{{- end -}}
{{- if lt (int .Values.nodes) $count -}}
{{- fail (printf "nodes must be at least %d, the number of controllers" $count) -}}
{{- end -}}
{{- $count -}}
{{- end }}

{{- define "klamm.voters" -}}
{{- $name := include "klamm.name" . -}}
{{- range $node := until (int (include "klamm.controllers" .)) -}}
{{- if $node }},{{ end }}{{ $node }}@{{ $name }}-{{ $node }}.{{ $name }}-nodes:9292
{{- end -}}
{{- end }}

{{- define "klamm.externalProtocol" -}}
{{- $protocol := .Values.external.protocol | default "SASL_SSL" -}}
{{- if not (has $protocol (list "SASL_SSL" "SSL" "SASL_PLAINTEXT" "PLAINTEXT")) -}}
{{- fail "external.protocol must be SASL_SSL, SSL, SASL_PLAINTEXT or PLAINTEXT" -}}
{{- end -}}
{{- $protocol -}}
{{- end }}

{{- /* Not empty if the SDK can connect from outside. */}}
{{- define "klamm.hasExternalGrpc" -}}
{{- if .Values.external.type -}}
{{- $isOn := has (include "klamm.externalProtocol" .) (list "SASL_SSL" "PLAINTEXT") -}}
{{- range .Values.extraEnv -}}
{{- if regexMatch "(?i)LISTENER_(NAME_EXTERNAL_|SECURITY_PROTOCOL_MAP)" .name }}{{ $isOn = false }}{{ end -}}
{{- end -}}
{{- if kindIs "bool" .Values.external.grpc }}{{ $isOn = .Values.external.grpc }}{{ end -}}
{{- if $isOn }}true{{ end -}}
{{- end -}}
{{- end }}

{{- /* The port and the address for the SDK that belong to one of external.addresses. */}}
{{- define "klamm.grpcPort" -}}
{{- regexFind "[0-9]+$" . | add 100 -}}
{{- end }}

{{- define "klamm.grpcAddress" -}}
{{- regexReplaceAll "[0-9]+$" . (include "klamm.grpcPort" .) -}}
{{- end }}

{{- /* The value of a setting as one line of a properties file. Its argument has the `key` and the `value`. */}}
{{- define "klamm.settingText" -}}
{{- if kindIs "map" .value -}}
{{- fail (printf `settings: %s has nested keys. Write the whole name of a setting as one key; on the command line, escape its dots, as in --set 'settings.num\.partitions=6'` .key) -}}
{{- else if kindIs "slice" .value -}}
{{- $separator := ternary ";" "," (eq .key "super.users") -}}
{{- include "klamm.settingText" (dict "key" .key "value" (join $separator .value)) -}}
{{- else if and (kindIs "float64" .value) (eq (floor .value) .value) -}}
{{- /* Helm reads all numbers in a file as floats, which are exact only below 2^53. */ -}}
{{- if ge .value 9007199254740992.0 -}}
{{- fail (printf "settings: %s is so large that Helm would round it; put the number in quotes" .key) -}}
{{- end -}}
{{- int64 .value -}}
{{- else -}}
{{- $withoutContinuations := regexReplaceAll `\\\n[ \t]*` (toString .value | replace "\r\n" "\n") "" -}}
{{- $withoutContinuations | trim | replace "\n" `\n` -}}
{{- end -}}
{{- end }}

{{- /* The settings that all nodes share, as YAML. Those in the values replace those of the chart. */}}
{{- define "klamm.settings" -}}
{{- $own := dict "controller.quorum.voters" (include "klamm.voters" .) -}}
{{- $_ := set $own "listener.name.nodes.ssl.keystore.location" "/etc/kafka/node/node.pem" -}}
{{- $_ := set $own "listener.name.nodes.ssl.truststore.location" "/etc/kafka/node/ca.pem" -}}
{{- $_ := set $own "auto.create.topics.enable" "false" -}}
{{- range $key := list "default.replication.factor" "offsets.topic.replication.factor" "transaction.state.log.replication.factor" -}}
{{- $_ := set $own $key (min 3 (int $.Values.nodes)) -}}
{{- end -}}
{{- range $key, $value := .Values.settings -}}
{{- if regexMatch `[\s=:\\]` $key -}}
{{- fail (printf "settings: %q is not the name of a setting; write each as name: value" $key) -}}
{{- end -}}
{{- if has $key (list "node.id" "process.roles" "listeners" "advertised.listeners" "controller.quorum.voters") -}}
{{- fail (printf "settings: the chart sets %s for each node; use nodes, controllers and external. For TLS and logins, set security.adminSecretName" $key) -}}
{{- end -}}
{{- /* Without the placeholders of config providers, which only say where a secret is. */ -}}
{{- $text := regexReplaceAll `\$\{[^}:]*:[^}]*\}` (toString $value) "" | trim -}}
{{- $isSecret := regexMatch `(?i)(password|secret|[.]key)$` $key -}}
{{- $hasSecret := regexMatch `(?i)PRIVATE KEY|://\S+@|://\S+\?\S+=|(password|secret|\buser_[^\s=]*)["']?\s*=\s*["']?[^\s"';]` $text -}}
{{- if or (and $isSecret $text) $hasSecret -}}
{{- fail (printf "settings: %s has a secret, which a ConfigMap would show to others; put it into the secret that extraSecretName names, and refer to it with a config provider, as values.yaml shows" $key) -}}
{{- end -}}
{{- /* In Helm, null removes a value. */ -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $_ := set $own $key (include "klamm.settingText" (dict "key" $key "value" $value)) -}}
{{- end -}}
{{- end -}}
{{- if and (gt (int (get $own "num.workers")) 1) (or .Values.networkPolicy .Values.external.type) -}}
{{- fail "settings: num.workers must be 1, because the chart opens only the first worker's ports to clients; raise nodes instead" -}}
{{- end -}}
{{- if (.Values.security).adminSecretName -}}
{{- include "klamm.addSecurity" $own -}}
{{- else if and (include "klamm.allowsInsecure" .) (not (get $own "authorizer.class.name")) -}}
{{- /* Without this line, the nodes of a cluster that has ACLs refuse to start. */ -}}
{{- $_ := set $own "authorizer.class.name" "none" -}}
{{- end -}}
{{- if hasKey $own "metrics.token.file" -}}
{{- fail "settings: the chart sets metrics.token.file; to choose the token, set metricsSecretName" -}}
{{- end -}}
{{- $needsToken := or .Values.metricsSecretName (not (has (get $own "authorizer.class.name") (list "" "none"))) -}}
{{- range .Values.extraEnv -}}
{{- if regexMatch "(?i)^KAFKA_(CFG_)?AUTHORIZER_CLASS_NAME$" .name }}{{ $needsToken = true }}{{ end -}}
{{- end -}}
{{- if $needsToken -}}
{{- $_ := set $own "metrics.token.file" "/etc/kafka/metrics/token" -}}
{{- end -}}
{{- if .Values.external.type -}}
{{- $protocol := include "klamm.externalProtocol" . -}}
{{- $protocols := get $own "listener.security.protocol.map" | default "KAFKA:PLAINTEXT,GRPC:PLAINTEXT" -}}
{{- if regexMatch "(?i)(^|,) *(GRPC_)?EXTERNAL *:" $protocols -}}
{{- fail "settings: take EXTERNAL and GRPC_EXTERNAL out of listener.security.protocol.map, and set external.protocol" -}}
{{- end -}}
{{- $_ := set $own "listener.security.protocol.map" (printf "%s,EXTERNAL:%s" $protocols $protocol) -}}
{{- $hasKey := include "klamm.hasKeyStore" (dict "settings" $own "listener" "external") -}}
{{- if and (hasSuffix "SSL" $protocol) (not $hasKey) -}}
{{- $_ := set $own "listener.name.external.ssl.keystore.location" "/etc/kafka/node/node.pem" -}}
{{- end -}}
{{- if include "klamm.hasExternalGrpc" . -}}
{{- $_ := set $own "listener.security.protocol.map" (printf "%s,EXTERNAL:%s,GRPC_EXTERNAL:%s" $protocols $protocol $protocol) -}}
{{- range $key := keys $own -}}
{{- $copy := replace "listener.name.external." "listener.name.grpc_external." $key -}}
{{- /* gRPC listeners have no limits of their own. */ -}}
{{- if not (or (hasKey $own $copy) (hasPrefix "listener.name.external.max." $key)) -}}
{{- $_ := set $own $copy (get $own $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $own -}}
{{- end }}

{{- define "klamm.grpcProtocol" -}}
{{- $protocols := get (include "klamm.settings" . | fromYaml) "listener.security.protocol.map" | upper | nospace -}}
{{- regexFind "(^|,)GRPC:[A-Z_]+" $protocols | splitList ":" | last | default "PLAINTEXT" -}}
{{- end }}

{{- define "klamm.image" -}}
{{- $tag := include "klamm.text" (list "image.tag" (.Values.image.tag | default .Chart.AppVersion)) | trimAll "\"" -}}
image: {{ printf "%v:%s" .Values.image.repository $tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy | quote }}
{{- end }}

{{- /* Its argument is the resources of the container. */}}
{{- define "klamm.containerLimits" -}}
{{- with . -}}
resources: {{- toYaml . | nindent 2 }}
{{ end -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}
