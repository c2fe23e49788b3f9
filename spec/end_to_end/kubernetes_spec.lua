-- Tests the Helm chart against a real Kubernetes API server and controllers. `scripts/interop kubernetes` runs all
-- scenarios.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local kubernetes = require "spec.support.kubernetes"

local USUAL_VALUES <const> = [[
fullnameOverride: store
commonLabels: { build: 20240101 }
image: { tag: 20270105, pullSecrets: [{ name: registry }] }
tls: { caSecret: ca }
storage: { size: 10000000000 }
shutdown: { drainSeconds: 1000000 }
listeners:
  redis: { nodePort: 30379, options: { cluster_listen: "0.0.0.0:7379", connections: 2000000 } }
service: { type: LoadBalancer, externalTrafficPolicy: Local, extraPorts: [{ name: syslog, port: 514, protocol: UDP }] }
ingress: { enabled: true, className: nginx, hosts: [{ host: myco.example.com }], tls: [{ secretName: web }] }
networkPolicy: { enabled: true, clients: [{ podSelector: { matchLabels: { app: shop } } }], egress: [] }
<<: &pod
  podLabels: { team: 12345678, app.kubernetes.io/component: other }
  podAnnotations: { scrape: true }
  nodeSelector: { pool: 1000000 }
  priorityClassName: system-node-critical
  env: [{ name: SIZE, value: 1073741824 }]
  envFrom: [{ secretRef: { name: s3 } }]
  volumes: [{ name: extra, emptyDir: {} }]
  volumeMounts: [{ name: extra, mountPath: /extra }]
  extraInitContainers: [{ name: prepare, image: busybox }]
  extraContainers: [{ name: sidecar, image: busybox }]
  securityContext: { readOnlyRootFilesystem: false }
daemons: { <<: *pod, enabled: true, tokenSecret: token }
]]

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

  -- Returns the objects as the API server would store them, by KIND/NAME.
  local function submit(command)
    local output = lab:run("set -o pipefail; " .. command .. [[ |
      kubectl create --dry-run=server --validate=strict -o json -f - | jq -s '[.[] | .items[]? // .]']])
    local objects = {}
    for _, object in ipairs(json.decode(output)) do objects[object.kind .. "/" .. object.metadata.name] = object end
    return objects
  end

  local function with_file(values)
    return ("helm template shop '%s' -f %s"):format(kubernetes.CHART, helper.write(lab.folder .. "/v.yaml", values))
  end

  it("applies common values to the node and daemon pods, without reformatting large numbers", function()
    local objects = submit(with_file(USUAL_VALUES))
    for component, name in pairs { node = "StatefulSet/store", daemon = "DaemonSet/store-daemon" } do
      local pod = objects[name].spec.template
      local container = pod.spec.containers[1]
      local selector = {
        ["app.kubernetes.io/name"] = "mycorrizal", ["app.kubernetes.io/instance"] = "shop",
        ["app.kubernetes.io/component"] = component,
      }
      -- The selector is immutable, so it must not include the custom labels.
      assert.same(selector, objects[name].spec.selector.matchLabels)
      selector.build, selector.team = "20240101", "12345678"
      assert.same(selector, pod.metadata.labels)
      assert.equal("true", pod.metadata.annotations.scrape)
      assert.same({ pool = "1000000" }, pod.spec.nodeSelector)
      assert.equal("system-node-critical", pod.spec.priorityClassName)
      assert.equal("mycorrizal:20270105", container.image)
      assert.same({ name = "SIZE", value = "1073741824" }, container.env[#container.env])
      assert.equal("s3", container.envFrom[1].secretRef.name)
      assert.equal("/extra", container.volumeMounts[#container.volumeMounts].mountPath)
      assert.same({ false, { "ALL" } },
        { container.securityContext.readOnlyRootFilesystem, container.securityContext.capabilities.drop })
      assert.equal("prepare", pod.spec.initContainers[#pod.spec.initContainers].name)
      assert.equal("sidecar", pod.spec.containers[2].name)
    end
    local set, config = objects["StatefulSet/store"].spec, objects["ConfigMap/store"].data["node.lua"]
    assert.equal("1000000", set.template.spec.containers[1].lifecycle.preStop.exec.command[4])
    assert.is_nil(set.volumeClaimTemplates[1].metadata.labels)
    assert.matches('["connections"] = 2000000,', config, 1, true)
    assert.matches('public_url = "https://myco.example.com"', config, 1, true)
    assert.equal("HTTPS", objects["Ingress/store"].metadata.annotations["nginx.ingress.kubernetes.io/backend-protocol"])
    local served, admitted = {}, {}
    for i, port in ipairs(objects["Service/store"].spec.ports) do served[i] = port.protocol .. port.port end
    for i, port in ipairs(objects["NetworkPolicy/store"].spec.ingress[3].ports) do
      admitted[i] = port.protocol .. port.port
    end
    assert.same({ "TCP7949", "TCP6379", "TCP7379", "UDP514" }, served)
    assert.same(served, admitted)
  end)

  it("renders a numeric image tag exactly, or fails with advice to quote it", function()
    for _, tag in ipairs { "0", "1.10", "12345e6", "0123456", "20240101", "9007199254740993" } do
      assert.matches('"mycorrizal:' .. tag .. '"', lab:run(template("tls.caSecret=ca,image.tag=" .. tag)), 1, true)
    end
    for _, tag in ipairs { "1.10", "1234e56", "9007199254740993" } do
      local command = with_file(("{ tls: { caSecret: ca }, image: { tag: %s } }"):format(tag))
      assert.matches("image.tag was read as the number .* in quotes", select(2, lab:try(command)))
    end
    local digest = "sha256:" .. ("0"):rep(64)
    assert.matches('"mycorrizal@' .. digest, lab:run(template("tls.caSecret=ca,image.digest=" .. digest)), 1, true)
  end)

  it("rejects a name that YAML parses as a boolean, and an image repository that includes a tag", function()
    local function error_of(value) return select(2, lab:try(template("tls.caSecret=ca," .. value))) end
    assert.matches("does not read the name on as text", error_of "fullnameOverride=on")
    assert.matches("includes a tag or digest", error_of "image.repository=host:5000/myco:1.2")
    lab:run(template "tls.caSecret=ca,image.repository=host:5000/myco")
  end)

  it("derives public_url from the Ingress host and path, but leaves out the path /api/v1", function()
    local values = "tls.caSecret=ca,ingress.enabled=true,ingress.hosts[0].host=a.test,ingress.hosts[0].paths[0].path="
    for path, url in pairs { ["/myco/"] = "http://a.test/myco", ["/api/v1"] = "http://a.test" } do
      assert.equal(url, lab:run(template(values .. path)):match 'public_url = "(.-)"')
    end
  end)

  it("truncates StatefulSet names to 52 characters when it is a subchart of a release with a long name", function()
    local release = ("r"):rep(53)
    local objects = submit(([[
      mkdir -p parent/charts; cp -r '%s' parent/charts/mycorrizal
      echo '{ apiVersion: v2, name: parent, version: 1.0.0,
        dependencies: [{ name: mycorrizal, version: "*", alias: a }, { name: mycorrizal, version: "*", alias: b }] }' \
        >parent/Chart.yaml
      helm template %s parent --set global.x=1,a.tls.caSecret=ca,b.tls.caSecret=ca]]):format(kubernetes.CHART, release))
    local lengths = {}
    for name in pairs(objects) do lengths[#lengths + 1] = name:find "^StatefulSet/" and #name:match "/(.*)" end
    assert.same({ 52, 52 }, lengths)
  end)

  it("rejects two subchart instances that share a name, pod labels or a host path, unless one is renamed", function()
    lab:run(([[
      for parent in a b; do
        mkdir -p twice/charts/$parent/charts; cp -r '%s' twice/charts/$parent/charts/mycorrizal
        echo "{ apiVersion: v2, name: $parent, version: 1.0.0 }" >twice/charts/$parent/Chart.yaml
        echo 'mycorrizal: { tls: { caSecret: ca }, daemons: { tokenSecret: t } }' >twice/charts/$parent/values.yaml
      done
      echo '{ apiVersion: v2, name: twice, version: 1.0.0 }' >twice/Chart.yaml]]):format(kubernetes.CHART))
    local function render(values) return lab:try("helm template shop twice --set " .. values) end
    local function assert_shared(what, values)
      assert.matches("two copies of the chart share " .. what, select(2, render(values)) or "no error", 1, true)
    end
    assert_shared("the name shop:", "a.mycorrizal.nameOverride=sh,b.mycorrizal.nameOverride=op")
    assert_shared("the label", "a.mycorrizal.fullnameOverride=one,b.mycorrizal.fullnameOverride=two")
    local output = assert(render "a.mycorrizal.daemons.enabled=true,b.mycorrizal.daemons.enabled=true,\z
      b.mycorrizal.nameOverride=jobs")
    assert.matches("/mycorrizal%-daemons/default/shop,.*/mycorrizal%-daemons/default/shop_jobs,", output)
    lab:run [[
      mv twice/charts/a/charts/mycorrizal twice/charts; rm -r twice/charts/{a,b}
      echo '{ apiVersion: v2, name: twice, version: 1.0.0,
        dependencies: [{ name: mycorrizal, version: "*", alias: a }, { name: mycorrizal, version: "*", alias: b }] }' \
        >twice/Chart.yaml
      echo '{ a: &copy { tls: { caSecret: ca }, daemons: { enabled: true, tokenSecret: t } }, b: *copy }' \
        >twice/values.yaml]]
    assert_shared("the daemons' directory", "a.replicas=3")
    assert(render "b.nameOverride=b")
  end)

  it("rejects two listeners on the same port", function()
    for _, values in ipairs { "listeners.redis.port=7948", "listeners.redis.options.cluster_listen=0.0.0.0:7949" } do
      assert.matches("port 794%d is used by both", select(2, lab:try(template("tls.caSecret=ca," .. values))) or "")
    end
  end)

  it("prints how YAML parsed an unquoted numeric image tag when it is installed", function()
    local function install(tag)
      local values = ("{ tls: { caSecret: ca }, image: { tag: %s } }"):format(tag)
      return lab:run(with_file(values):gsub("^helm template", "helm install --dry-run=client"))
    end
    assert.matches("image.tag was read as the number 1%.", install "1.0")
    assert.not_matches("was read as", install '"1.0"')
  end)

  it("still renders, with listener TLS off, if the newer values are absent, "
    .. "as after `helm upgrade --reuse-values`", function()
    local values = "tls.caSecret=ca,daemons.enabled=true,daemons.tokenSecret=token"
    for name in ([[service ingress serviceMonitor networkPolicy serviceAccount podDisruptionBudget commonLabels
      securityContext image.digest tls.extraHosts listeners.redis.tls listeners.control.tls daemons.securityContext
      daemons.podSecurityContext]]):gmatch "%S+" do
      values = ("%s,%s=null"):format(values, name)
    end
    local objects = submit(template(values))
    assert.not_matches("certificate", objects["ConfigMap/shop-mycorrizal"].data["node.lua"])
    assert.truthy(objects["ServiceAccount/shop-mycorrizal"] and objects["PodDisruptionBudget/shop-mycorrizal"])
  end)

  it("fails with an error that names tls.caSecret if that value is not set", function()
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

  describe("that is installed in a cluster", function()
    local first_sign_in

    local function in_pod(script)
      return lab:run("kubectl exec -i mycorrizal-0 -- bash -e <<'END'\n" .. script .. "\nEND")
    end

    lazy_setup(function()
      lab:install("--set shutdown.drainSeconds=20,listeners.nats.enabled=true,\z
        listeners.redis.options.cluster_listen=0.0.0.0:7379", function()
        lab:await_pods(3)
        local token = lab:await_command "grep -h 'with the token' lab/machine-a/var/log/pods/*/node/0.log":match "%x+\n"
        first_sign_in = in_pod(([[curl -sS --cacert /run/mycorrizal/tls/ca.pem -H 'Content-Type: application/json' \
          -d '{"token": "%s"}' https://mycorrizal.default.svc:7949/api/v1/session]]):format(token:sub(1, -2)))
      end)
      lab:verify(3)
    end)

    it("allows the first login over TLS", function() assert.same({ name = "admin" }, json.decode(first_sign_in)) end)

    it("logs a first-login URL whose host name is in the certificate", function()
      lab:run "grep 'https://localhost:7949/ with the token' lab/machine-a/var/log/pods/*/node/0.log"
    end)

    it("runs a workflow that is applied with pulse", function()
      in_pod [[
        echo 'return { { "generate", count = 3, fields = { id = "number" } },
          { "stream", stream = "ids" } }' >/tmp/ids.lua
        pulse workflow apply --at-once /tmp/ids.lua
      ]]
      lab:await_command "kubectl exec mycorrizal-0 -- pulse replay ids | grep id"
    end)

    it("advertises to Redis and NATS clients only host names that are in the certificates", function()
      local redis = "REDISCLI_AUTH=secret redis-cli --user app --tls --cacert /run/mycorrizal/tls/ca.pem "
      for command, count in pairs {
        [redis .. "sentinel get-master-addr-by-name mymaster"] = 1, [redis .. "sentinel sentinels mymaster"] = 2,
        [redis .. "-p 7379 cluster slots"] = 3, [redis .. "-p 7379 cluster shards"] = 3,
        [redis .. "-p 7379 cluster nodes"] = 3, ["head -n 1 </dev/tcp/127.0.0.1/4222"] = 2,
      } do
        local hosts = lab:await(command, function()
          local output = in_pod(command .. [[ | grep -oE '[a-z0-9.-]+\.cluster\.local' | sort -u]])
          return select(2, output:gsub("\n", "")) == count and output, output
        end)
        for host in hosts:gmatch "%S+" do
          in_pod(("openssl s_client -CAfile /run/mycorrizal/tls/ca.pem -verify_return_error -x509_strict \z
            -verify_hostname %s -connect %s:6379 </dev/null"):format(host, host))
        end
      end
    end)

    it("rejects an upgrade that changes fullnameOverride, which would start an empty cluster", function()
      assert.error_matches(function() lab:helm "--set fullnameOverride=other" end, "set fullnameOverride=mycorrizal")
    end)

    it("uses three zones, and replaces a pod under load without losing a write", function()
      lab:await_command "kubectl get pod mycorrizal-0 | grep '1/1 *Running'"
      local zones = {}
      for _, member in ipairs(lab:pulse "members --json") do zones[member.labels.zone] = member.name end
      assert.same({ a = "mycorrizal-0", b = "mycorrizal-1", c = "mycorrizal-2" }, zones)
      lab:run "kubectl delete pod mycorrizal-0"
      lab:verify(3)
      assert.matches("mycorrizal%-0 preStop status=", lab:run "cat lab/events")
    end)
  end)
end)
