"""DeerFlow on Tenure, by configuration alone: DeerFlow itself is not changed.

DeerFlow keeps which gateway answers for which sandbox in an ownership store, in memory or in Redis.
Its extension API cannot add a store, but its factory looks up the Redis class whenever it builds
one. ``install()`` puts a class there, which builds a `RaftOwnershipStore` for URLs of the form

    tenure+unix:///run/tenure/api.sock
    tenure://a,b,c?token_file=/etc/tenure/gateways.token

and refuses every other URL, so that a gateway that was moved cannot fall back to Redis unnoticed.
The E2B provider's capacity ledger gets the same URL, and is replaced in the same way. A provider
of our own in ``sandbox.use`` would need DeerFlow's private names, and lose prewarming.
``deerflow extensions install`` writes the first section of this config.yaml (see deerflow.md)::

    plugins:
      - name: tenure
        use: "tenure.deerflow:install_extension"
        required: true
    sandbox:
      ownership:
        type: redis
        redis_url: "tenure+unix:///run/tenure/api.sock"

Importing this module imports nothing of DeerFlow. Where DeerFlow is not installed,
`RaftOwnershipStore` can still be used, with outcomes and errors of its own.
"""

from __future__ import annotations

import contextlib
import importlib
import logging
import os
import pkgutil
import re
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import ModuleType
from typing import TYPE_CHECKING, Any
from urllib.parse import SplitResult, parse_qsl, unquote, urlsplit

from tenure._internal.rpc import url as client_url
from tenure._internal.rpc.remote.login import TokenFile
from tenure.client import Client
from tenure.deerflow._hook import cancel_waiting, run_when_safe
from tenure.deerflow._ledger import OWNER, CapacityLedger, namespace_of
from tenure.deerflow._version import check_built, check_members, expecting_known_version
from tenure.errors import InvalidError, TenureError, UnavailableError, UnknownError

if TYPE_CHECKING:
    from tenure.deerflow._shape import OwnershipBackendError, RenewOutcome, SandboxOwnershipStore
    from tenure.deerflow._store import RaftOwnershipStore

__all__ = [
    "OwnershipBackendError",
    "RaftOwnershipStore",
    "RenewOutcome",
    "SandboxOwnershipStore",
    "install",
    "install_extension",
    "parse_url",
]

SCHEME = "tenure+unix"
OTHER_URLS_VARIABLE = "TENURE_DEERFLOW_OTHER_URLS"
KEY_PREFIX = "deerflow:sandbox:owner"
"""DeerFlow's own default of ``key_prefix``."""

_FROM_STORE = frozenset(
    ("OwnershipBackendError", "RaftOwnershipStore", "RenewOutcome", "SandboxOwnershipStore")
)
_AIO = "deerflow.community.aio_sandbox.aio_sandbox_provider"
_E2B = "deerflow.community.e2b_sandbox.e2b_sandbox_provider"
_PROVIDERS = (_AIO, _E2B, "deerflow.community.vefaas_sandbox.provider")  # that keep ownership
_MAKE_STORE = "make_sandbox_ownership_store"
_MAKE_LEDGER = "make_e2b_capacity_store"
_CHECK_OWNER = "boot-check"  # of a store that is only built, and never called

logger = logging.getLogger(__name__)


def __getattr__(name: str) -> Any:
    if name in _FROM_STORE:
        with contextlib.suppress(ModuleNotFoundError):
            importlib.import_module(_AIO)  # first, since a waiting install() needs the store
        return getattr(importlib.import_module("tenure.deerflow._store"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


# --- URLs -----------------------------------------------------------------------------------------


@dataclass(frozen=True)
class StoreUrl:
    """What a URL of ours says. ``socket_path`` is a path or a ``tenure://`` URL, as a client takes
    it. ``deadline_ms``: of one call in all; None: the store's default."""

    socket_path: str
    deadline_ms: int | None = None


_CLIENT_SCHEME = "tenure://..."
_DIGITS_MAX = 10  # of a number of milliseconds: more than any store takes
_SCHEME = re.compile(r"\s*([A-Za-z][A-Za-z0-9+.-]*)://")
_SECRETS = re.compile(r"(?<=:)(?P<slashes>/*).*@|(?P<name>pass\w*=)[^&#]*", re.IGNORECASE)


def _bad_url(url: str, rule: str) -> InvalidError:
    """Shows the URL without what may be a password: all before an @, an option of that name."""
    value = _SECRETS.sub(lambda found: f"{found['slashes'] or found['name'] or ''}...", url)
    return InvalidError(
        f"redis_url {rule}, got: {value}",
        status="INVALID",
        field="redis_url",
        value=value,
        rule=rule,
    )


def _split(url: str) -> SplitResult | None:
    """None: what looks like a host is none."""
    try:
        return urlsplit(url)
    except ValueError:
        return None


def _scheme_of(url: str) -> str:
    """What may be said of a URL: never its host, which stands beside a password."""
    found = _SCHEME.match(url)
    return f"{found[1].lower() if found else 'no scheme'}://..."


def parse_url(url: str) -> StoreUrl | None:
    """Reads ``tenure+unix:///PATH[?deadline_ms=N]``, or a client's ``tenure://`` URL with the same
    option. Returns None for a URL of another kind.

    The path is absolute and percent-encoded where it has a ``?``, ``#`` or ``%``.

    Raises:
        InvalidError: ours by its scheme, but not of that form.
    """
    if _scheme_of(url) == _CLIENT_SCHEME:
        return _parse_client_url(url.strip())
    parts = _split(url)
    if parts is None:
        # Raised here and not where the cause is caught, for the cause tells what is in the URL.
        if _scheme_of(url) != f"{SCHEME}://...":
            return None
        raise _bad_url(url, "must be a valid URL, without brackets or a host")
    if parts.scheme != SCHEME:
        return None
    path = unquote(parts.path)
    if parts.netloc or not path.startswith("/") or path == "/":
        raise _bad_url(url, f"must name an absolute path after three slashes: {SCHEME}:///PATH")
    if parts.fragment:
        raise _bad_url(url, "must have no fragment")
    return StoreUrl(path, _parse_deadline(url, parts.query))


def _parse_client_url(url: str) -> StoreUrl:
    """No error shows such a URL, since a mistaken one may contain a token."""
    place, _, query = url.partition("?")
    options = query.split("&")
    ours = [option for option in options if option.partition("=")[0] == "deadline_ms"]
    rest = f"{place}?{'&'.join(option for option in options if option not in ours)}"
    try:
        client_url.parse_url(os.fsencode(rest))
    except InvalidError as error:
        raise _bad_url(_CLIENT_SCHEME, error.rule or "") from None
    return StoreUrl(rest, _parse_deadline(_CLIENT_SCHEME, "&".join(ours)))


def _parse_deadline(url: str, query: str) -> int | None:
    deadline_ms = None
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name != "deadline_ms":
            raise _bad_url(url, f"has the unknown option `{name}` (the only one is deadline_ms)")
        if deadline_ms is not None:
            raise _bad_url(url, "has deadline_ms more than once")
        if not (value.isascii() and value.isdigit()) or len(value) > _DIGITS_MAX:
            raise _bad_url(url, "must give deadline_ms as a whole number of milliseconds")
        deadline_ms = int(value)
    return deadline_ms


# --- What takes the place of DeerFlow's Redis classes ---------------------------------------------


def _replace_classes(allow: bool) -> None:
    with expecting_known_version():
        _replace(_AIO, _MAKE_STORE, "RedisOwnershipStore", _build_store, allow)
    # Only E2B's users need the ledger. DeerFlow's own would refuse our URLs, so nothing is silent.
    with contextlib.suppress(ImportError, AttributeError):
        _replace(_E2B, _MAKE_LEDGER, "RedisE2BCapacityStore", _build_ledger, allow)


def _replace(
    provider: str, factory: str, name: str, build: Callable[..., Any], allow: bool
) -> None:
    """At each call, ``factory`` looks up the class ``name`` in the module ``redis`` beside it. That
    module is found through the provider, so its package may move."""
    home = getattr(importlib.import_module(provider), factory).__module__
    module = importlib.import_module(f"{home.rpartition('.')[0]}.redis")
    present = getattr(module, name)
    theirs = getattr(present, "replaced", present)

    def choose(_: type, *, redis_url: str, **options: Any) -> Any:
        if (url := parse_url(redis_url)) is None:
            _check_other_url(redis_url, allow)
            return theirs(redis_url=redis_url, **options)
        if (options.pop("client", None), options.pop("cluster_nodes", None)) != (None, None):
            rule = "of Tenure takes neither redis_mode: cluster nor a Redis client; remove that"
            raise _bad_url(_scheme_of(redis_url), rule)
        with expecting_known_version():  # such as for an option that is new
            ours = build(module, url, **options)
        check_members(theirs, ours)
        return ours

    setattr(module, name, type(name, (), {"__new__": choose, "replaced": theirs}))


def _build_store(
    module: Any, url: StoreUrl, *, owner_id: str, ttl_seconds: float, key_prefix: str = KEY_PREFIX
) -> RaftOwnershipStore:
    from tenure.deerflow._store import RaftOwnershipStore

    if not issubclass(RaftOwnershipStore, module.SandboxOwnershipStore):
        raise ImportError(  # DeerFlow would not catch the errors of such a store.
            "tenure.deerflow was first used when DeerFlow could not be imported yet; put DeerFlow "
            "on sys.path before the first use of RaftOwnershipStore"
        )
    store = RaftOwnershipStore(
        owner_id=owner_id,
        socket_path=url.socket_path,
        ttl_seconds=ttl_seconds,
        namespace=key_prefix.rstrip(":"),
        **({} if url.deadline_ms is None else {"deadline_ms": url.deadline_ms}),
    )
    if owner_id != _CHECK_OWNER:
        logger.info("this process is the sandbox owner %s", owner_id)
        _announce(url, key_prefix)
    return store


def _build_ledger(
    module: Any, url: StoreUrl, *, hard_limit: int, key_prefix: str = KEY_PREFIX
) -> CapacityLedger:
    options = {} if url.deadline_ms is None else {"deadline_ms": url.deadline_ms}
    return CapacityLedger(
        Client(url.socket_path, namespace=namespace_of(key_prefix), owner=OWNER, **options),
        hard_limit=hard_limit,
        key_prefix=key_prefix,
        status=module.ReserveStatus,
        error=module.CapacityBackendError,
    )


def _check_other_url(url: str, allow: bool) -> None:
    if not allow:
        raise _bad_url(
            _scheme_of(url),
            f"must be {SCHEME}:///PATH while tenure.deerflow is installed, or tenure://NODES "
            "(to allow other stores, set allow_other_urls in the plugin's config, or "
            f"{OTHER_URLS_VARIABLE}=allow)",
        )
    logger.warning(
        "sandbox ownership is NOT in Tenure: redis_url is %s and other stores are allowed",
        _scheme_of(url),
    )


def _announce(url: StoreUrl, key_prefix: str) -> None:
    logger.info(
        "sandbox ownership is in Tenure: socket %s, namespace %s",
        url.socket_path,
        key_prefix.rstrip(":"),
    )


# --- Checks at boot, and the entry points ---------------------------------------------------------


def _check_configuration(allow: bool) -> None:
    """DeerFlow builds its store at the first sandbox. This calls the same factories at boot, and
    announces Tenure only if they give Tenure's classes."""
    with expecting_known_version():
        try:
            config = importlib.import_module("deerflow.config.app_config").get_app_config()
        except FileNotFoundError:  # A gateway without a configuration does not start anyway.
            return
        modules = _modules_of_provider(config.sandbox.use)
        make_store = _find_factory(modules, _MAKE_STORE, _PROVIDERS)
        if make_store is None:
            _check_factory()
            logger.warning(
                "sandbox ownership is NOT in Tenure, unless the provider %s builds DeerFlow's "
                "store in a way that the plugin cannot see",
                config.sandbox.use,
            )
            return
        factory = sys.modules[make_store.__module__]
        section = factory.resolve_ownership_config(
            config.sandbox.ownership, stream_bridge=config.stream_bridge
        )
        if section.type != "redis":
            logger.warning(
                "sandbox ownership is NOT in Tenure: set sandbox.ownership.type to redis, and its "
                "redis_url to a URL of Tenure"
            )
            return
        if (url := parse_url(text := factory.resolve_ownership_redis_url(section))) is None:
            _check_other_url(text, allow)
            return
        _check_store(make_store, section)
        is_node_there = _check_node(url)
        if make_ledger := _find_factory(modules, _MAKE_LEDGER, (_E2B,)):
            ledger = make_ledger(section, hard_limit=config.sandbox.replicas or 1)
            _check_ledger(ledger, is_node_there)
            logger.info("E2B capacity is in Tenure: namespace %s", namespace_of(section.key_prefix))
        _announce(url, section.key_prefix)


def _modules_of_provider(use: str) -> list[ModuleType]:
    """The modules of the class that ``sandbox.use`` names, and of its base classes."""
    try:
        with contextlib.suppress(ImportError):  # DeerFlow 2.2 has no short names, such as `aio`.
            use = pkgutil.resolve_name("deerflow.sandbox.catalog:resolve_sandbox_factory_path")(use)
        return [sys.modules[one.__module__] for one in pkgutil.resolve_name(use).__mro__]
    except Exception as error:
        rule = f"must name a provider that loads ({error!r}); if so, upgrade the package tenure"
        raise InvalidError(
            f"sandbox.use {rule}", status="INVALID", field="sandbox.use", value=use, rule=rule
        ) from error


def _find_factory(modules: list[ModuleType], name: str, known: tuple[str, ...]) -> Any:
    """The provider's factory, or None. Raises AttributeError if a ``known`` module has lost it."""
    users = (one for one in modules if one.__name__ in known or hasattr(one, name))
    return next((getattr(one, name) for one in users), None)


def _check_factory() -> None:
    """Tries DeerFlow's factory with a configuration of ours, where the program's is not known."""
    with expecting_known_version():
        make_section = pkgutil.resolve_name("deerflow.config.sandbox_config:SandboxOwnershipConfig")
        section = make_section(type="redis", redis_url=f"{SCHEME}:///unused")
        _check_store(getattr(sys.modules[_AIO], _MAKE_STORE), section)


def _check_store(make_store: Callable[..., Any], section: object) -> None:
    with contextlib.closing(make_store(section, owner_id=_CHECK_OWNER)) as store:
        check_built(store, __getattr__("RaftOwnershipStore"))


def _check_ledger(ledger: Any, is_node_there: bool) -> None:
    """Raises DeniedError if the E2B provider could never get a slot. A node that does not answer is
    no reason to refuse the boot, since it may start after the gateway."""
    with contextlib.closing(ledger):
        check_built(ledger, CapacityLedger)
        try:
            if is_node_there:
                ledger.check_cluster()
        except (UnavailableError, UnknownError) as error:
            logger.warning("cannot check that the cluster can keep the E2B ledger: %s", error)


def _check_node(url: StoreUrl) -> bool:
    """False if no node can be asked yet. It only warns, since the node may start later."""
    if client_url.is_url(encoded := os.fsencode(url.socket_path)):
        found = TokenFile(client_url.parse_url(encoded).token_file).read()
        if isinstance(found, TenureError):
            logger.warning("sandboxes will fail until the token file is there: %s", found)
            return False
    elif not os.path.exists(url.socket_path):
        logger.warning(
            "there is no socket at %s yet; sandboxes will fail until a Tenure node listens there: "
            "start tenured, or correct redis_url",
            url.socket_path,
        )
        return False
    return True


def install(*, allow_other_urls: bool | None = None) -> None:
    """Makes DeerFlow's factory build Tenure's store and E2B ledger; call it before any provider.

    It connects to nothing, and may run any number of times: the last call counts. It imports
    DeerFlow's providers. But called from a .pth file or a prompt, it leaves its work and its errors
    to the first import of a provider. Scripts, the terminal program and the embedded client call
    it. A gateway calls `install_extension` instead. Do not call it from a ``sitecustomize`` module,
    because DeerFlow has a module of that name.

    Args:
        allow_other_urls: True: URLs that are not ours get DeerFlow's own Redis store, with a
            warning in the log. False: they are refused with InvalidError. None: False, unless the
            environment says ``TENURE_DEERFLOW_OTHER_URLS=allow``.

    Raises:
        ImportError: DeerFlow, or its extra ``redis``, is not installed.
        IncompatibleError: DeerFlow has changed, so that it would not use Tenure as it should.
    """
    allow = _allows(allow_other_urls)

    def replace_and_check() -> None:
        _replace_classes(allow)
        _check_factory()

    run_when_safe(replace_and_check, [one.rpartition(".")[0] for one in _PROVIDERS])


def _allows(allow_other_urls: bool | None) -> bool:
    if allow_other_urls is None:
        return os.environ.get(OTHER_URLS_VARIABLE) == "allow"
    return allow_other_urls


def install_extension(registry: object, config: Mapping[str, object] | None) -> None:
    """Entry point for DeerFlow's ``plugins:``; it contributes nothing to ``registry``.

    Args:
        config: may have ``allow_other_urls``: true or false, see `install`. Nothing else.

    Raises:
        InvalidError: an unknown name, a value that is no flag, or a URL, TTL or key prefix in
            ``sandbox.ownership`` that the store would refuse. With ``required: true`` the gateway
            then does not start.
        IncompatibleError: DeerFlow has changed, so that it would not use Tenure as it should.
        DeniedError: the provider is E2B's, and this gateway may not write its ledger.
    """
    del registry
    allow_other_urls = None
    for name, value in (config or {}).items():
        if name != "allow_other_urls":
            rule = "is not an option of the tenure plugin; the only one is allow_other_urls"
            raise InvalidError(
                f"{name} {rule}", status="INVALID", field=name, value=repr(value), rule=rule
            )
        if not isinstance(value, bool):
            rule = "must be true or false"
            raise InvalidError(
                f"{name} {rule}, got: {value!r}",
                status="INVALID",
                field=name,
                value=repr(value),
                rule=rule,
            )
        allow_other_urls = value
    cancel_waiting()  # the last call counts
    # First, so that a gateway that starts despite an error still cannot fall back to Redis.
    _replace_classes(allow := _allows(allow_other_urls))
    _check_configuration(allow)
