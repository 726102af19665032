"""Changes after which the other cases could not run."""

from .cases import case, has_all, measured
from .site import Site


@measured("ipfs-kit daemon")
def restart(site: Site) -> None:
    site.master.stop()
    site.master.start("--swarm", site.master.ready.swarm.split("/p2p/")[0])
    site.kit("cluster pin ls --limit 1")


case("ipfs-kit cluster rekey", lambda s: s.kit("cluster rekey --confirm"), Site.wait_for_copies)
case("ipfs-kit job rm: all", lambda s: s.kit("job rm " + " ".join(s.jobs)))
case("ipfs-kit model rm: all", lambda s: s.kit("model rm net --all --force"))
case("ipfs-kit model restore: list", lambda s: has_all(len(s.json("model restore --list")["removed"]), s.size.versions))
case("ipfs-kit cluster rm", lambda s: s.kit(f"cluster rm {s.worker.ready.id} --force"))
