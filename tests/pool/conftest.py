"""Options of the pool's cases."""


def pytest_addoption(parser):
    parser.addoption("--without", choices=("turn_lease", "marker", "grace", "reservation"),
                     help="takes that safeguard out of case_docker, which then fails")
    parser.addoption("--deerflow", metavar="CHECKOUT",
                     help="a DeerFlow work tree or git directory, for case_provisioner")
    parser.addoption("--ref", help="with --deerflow: a commit in place of the work tree")
