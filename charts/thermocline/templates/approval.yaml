{{- /* What the planner proposes begins once somebody approves it, and that is a right of its own. */}}
{{- if .Values.approval.guarded }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "thermocline.name" . }}-approval
  labels: {{- include "thermocline.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [thermocline.dev]
        apiVersions: [v1alpha1]
        operations: [CREATE, UPDATE]
        resources: [migrations]
  variables:
    - name: approves
      expression: >-
        object.spec.?approved.orValue(false) && !(oldObject != null && oldObject.spec.?approved.orValue(false))
  validations:
    - expression: >-
        !variables.approves ||
        authorizer.group('thermocline.dev').resource('migrations').namespace(request.namespace).name(object.metadata.name).check('approve').allowed()
      message: "setting spec.approved to true requires the RBAC verb approve on migrations.thermocline.dev"
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "thermocline.name" . }}-approval
  labels: {{- include "thermocline.labels" . | nindent 4 }}
spec:
  policyName: {{ include "thermocline.name" . }}-approval
  validationActions: [Deny]
{{- end }}
