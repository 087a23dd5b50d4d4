"""Options of the pool's cases."""


def pytest_addoption(parser):
    parser.addoption("--without", choices=("turn_lease", "marker", "grace", "reservation"),
                     help="takes that safeguard out of case_docker, which then fails")
    parser.addoption("--deerflow", metavar="CHECKOUT",
                     help="a DeerFlow work tree with its environment, for case_provisioner")
