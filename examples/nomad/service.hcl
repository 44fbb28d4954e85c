# A job whose service appears in Consul. It needs a cluster with `--binary examples/nomad/nomad-with-consul`.
job "web" {
  group "web" {
    # This replaces Nomad's own constraint, which asks for Consul 1.8 or newer.
    constraint {
      attribute = "${attr.consul.version}"
      operator  = "is_set"
    }
    network {
      port "http" {}
    }
    service {
      name = "web"
      port = "http"
    }
    task "server" {
      driver = "raw_exec"
      config {
        command = "python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_http}"]
      }
    }
  }
}
