{{- /* Values reused from an older release of the chart may lack any of the keys below. */ -}}

{{- /* The Deployment's name. Its length leaves room for the suffix of the Service. */ -}}
{{- define "sarsen-operator.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- $usual := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- /* Earlier charts named the objects after the chart alone. Such a release keeps its names. */ -}}
{{- $installed := lookup "apps/v1" "Deployment" .Release.Namespace $name -}}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $installed) .Release.Name -}}
{{- $usual = $name -}}
{{- end -}}
{{- default $usual .Values.fullnameOverride | trunc 55 | trimSuffix "-" -}}
{{- end -}}

{{- define "sarsen-operator.serviceAccountName" -}}
{{- default (include "sarsen-operator.fullname" .) (.Values.serviceAccount).name -}}
{{- end -}}

{{- define "sarsen-operator.image" -}}
{{- $image := .Values.image -}}
{{- if kindIs "string" $image -}}
{{- $image -}}
{{- else -}}
{{- with $image.registry }}{{ . }}/{{ end -}}
{{- default .Chart.Name $image.repository -}}
{{- if $image.digest }}@{{ $image.digest }}{{ else }}:{{ default .Chart.AppVersion $image.tag }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "sarsen-operator.pullPolicy" -}}
{{- $image := ternary (dict) .Values.image (kindIs "string" .Values.image) -}}
{{- default .Values.imagePullPolicy $image.pullPolicy -}}
{{- end -}}

{{- /* The labels of every object, besides the two that select the operator's pods. */ -}}
{{- define "sarsen-operator.labels" -}}
{{- $own := dict "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/managed-by" .Release.Service -}}
{{- $_ := set $own "app.kubernetes.io/version" .Chart.AppVersion -}}
{{- $_ := set $own "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_") -}}
{{- merge $own (default (dict) .Values.commonLabels) | toYaml -}}
{{- end -}}

{{- /* OpenShift rejects fixed IDs, and assigns its own. */ -}}
{{- define "sarsen-operator.userIds" -}}
{{- $isOpenShift := .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- $usual := ternary (dict) (dict "runAsUser" 65532 "runAsGroup" 65532) $isOpenShift -}}
{{- default $usual .Values.podSecurityContext | toYaml -}}
{{- end -}}
