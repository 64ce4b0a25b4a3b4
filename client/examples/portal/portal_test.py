"""Shows how a service tests itself: on a real, secured cluster, with the grants that it has in production."""

import kho
import pytest

from portal import open_portal
from registry import TakenError


@pytest.fixture(scope="session")
def portal(tmp_path_factory):
    """All tests share one cluster, so each uses a citizen of its own."""
    with open_portal(tmp_path_factory.mktemp("kho"), "http://127.0.0.1:8000") as opened:
        yield opened


def test_a_number_is_registered_only_once(portal):
    portal.register("000000000001", "Lê Văn An")
    with pytest.raises(ValueError, match="already registered"):
        portal.register("000000000001", "Phạm Thị Bình")
    assert portal.dossier("000000000001") == {"name": "Lê Văn An", "scans": []}


def test_an_address_is_taken_until_its_citizen_is_erased(portal):
    giang, hai, details = "000000000004", "000000000005", {"email": "ngo@example.org"}
    portal.register(giang, "Ngô Thu Giang")
    portal.register(hai, "Ngô Văn Hải")
    portal.change(giang, details)
    with pytest.raises(TakenError):
        portal.change(hai, details)
    portal.erase(giang)
    portal.change(hai, details)
    assert portal.tax.find("email", "ngo@example.org") == [hai]
    assert [portal.registry.history(citizen) for citizen in (giang, hai)] == [[], [{"name": "Ngô Văn Hải"}]]


def test_a_service_stores_a_scan_without_the_gateway(portal):
    portal.register("000000000002", "Đỗ Minh Chi")
    with portal.registry.client.create_object("scans", "000000000002/card",
                                              metadata={"content-type": "image/png"}) as scan:
        scan.write(b"pixels")
    assert portal.dossier("000000000002")["scans"] == ["card"]


def test_the_citizen_sees_a_refused_change(portal):
    portal.register("000000000003", "Vũ Tiến Dũng")
    with kho.acting_as("Hùng, case 9"), pytest.raises(kho.DeniedError):
        portal.tax.client.put("citizens", "000000000003", "{}")
    assert "Hùng, case 9<td>was refused" in portal.accesses("000000000003", "en")


def test_the_tax_office_cannot_export(portal):
    tax = portal.tax.client
    exports = [call(name) for call in (tax.list, tax.scan, tax.feed) for name in ("citizens", "history", "index")]
    for export in *exports, tax.list_objects("scans"):
        with pytest.raises(kho.DeniedError):
            next(export)
