-- The Helm chart against a real API server and its controllers. `scripts/interop kubernetes` runs all scenarios.

local kubernetes = require "spec.support.kubernetes"

describe("the Helm chart", function()
  local why_not = kubernetes.why_not()
  if why_not then return pending(why_not) end
  local lab

  lazy_setup(function()
    lab = kubernetes.new()
    lab:start()
  end)

  lazy_teardown(function() lab:stop() end)

  local function template(values) return ("helm template shop '%s' --set %s"):format(kubernetes.CHART, values) end

  it("passes strict validation, and its nodes meet the restricted Pod Security Standard", function()
    local apply = " | kubectl create --dry-run=server --validate=strict --warnings-as-errors -f -"
    lab:run "kubectl create namespace safe; kubectl label namespace safe pod-security.kubernetes.io/warn=restricted"
    lab:run(template "tls.caSecret=ca" .. apply .. " -n safe")
    lab:run(template "tls.enabled=false,zones.enabled=false,tls.listenerSecret=tls,podManagementPolicy=OrderedReady,\z
      daemons.enabled=true,daemons.tokenSecret=token,listeners.nats.enabled=true,storage.className=fast,\z
      env[0].name=A,daemons.env[0].name=A,podAnnotations.a=b,volumes[0].name=a,volumeMounts[0].name=a,\z
      volumeMounts[0].mountPath=/a" .. apply)
  end)

  it("names a missing Secret", function()
    assert.matches("tls.caSecret is not set", select(2, lab:try(template "replicas=3")))
  end)

  it("rejects unknown settings", function()
    assert.matches("replicaCount", select(2, lab:try(template "tls.caSecret=ca,replicaCount=5")))
    assert.matches("storageClass", select(2, lab:try(template "tls.caSecret=ca,storage.storageClass=fast")))
  end)

  it("rejects a list or a map as the option of a listener", function()
    local option = "tls.caSecret=ca,listeners.redis.options.databases"
    for _, value in ipairs { "='{a,b}'", ".a=b" } do
      assert.matches("schema.*databases", select(2, lab:try(template(option .. value))))
    end
    assert.matches('= "a,b",', lab:run(template(option .. "='a\\,b'")))
  end)

  it("has the same pod template for any number of replicas", function()
    local function render(replicas)
      local command = template("tls.caSecret=ca,podManagementPolicy=OrderedReady,replicas=" .. replicas)
      return (lab:run(command .. " -s templates/statefulset.yaml"):gsub("replicas: %d", ""))
    end
    assert.equal(render(5), render(1))
  end)

  it("starts in three zones, and replaces a pod under load without losing a write", function()
    lab:install "--set shutdown.drainSeconds=20"
    lab:verify(3)
    lab:await_command "kubectl get pod mycorrizal-0 | grep '1/1 *Running'"
    local zones = {}
    for _, member in ipairs(lab:pulse "members --json") do zones[member.labels.zone] = member.name end
    assert.same({ a = "mycorrizal-0", b = "mycorrizal-1", c = "mycorrizal-2" }, zones)
    lab:run "kubectl delete pod mycorrizal-0"
    lab:verify(3)
    assert.matches("mycorrizal%-0 preStop status=", lab:run "cat lab/events")
  end)
end)
