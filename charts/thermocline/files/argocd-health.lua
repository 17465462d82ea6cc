-- Argo CD's health check for StorageCluster and StoragePool. Argo CD passes the resource as `obj`.

local conditions = {}
for _, condition in ipairs(obj.status and obj.status.conditions or {}) do
  if condition.observedGeneration == obj.metadata.generation then
    conditions[condition.type] = condition
  end
end
local ready, degraded, progressing = conditions.Ready, conditions.Degraded or {}, conditions.Progressing or {}

if ready == nil then
  return { status = "Progressing", message = "waiting for the operator" }
elseif ready.reason == "InvalidSpec" or ready.reason == "Conflict" then
  return { status = "Degraded", message = ready.message }
elseif degraded.status == "True" then
  return { status = "Degraded", message = degraded.message }
elseif progressing.reason == "Paused" then
  return { status = "Suspended", message = progressing.message }
end
return { status = ready.status == "True" and "Healthy" or "Progressing", message = ready.message }
