"""The RPCs of alerts and saved searches. They are declared apart from the other RPCs, so that
producers and consumers do not load their messages."""

from millstream._client.methods import Method, Q, R
from millstream.v1 import alert_service_pb2 as alert
from millstream.v1 import saved_search_service_pb2 as saved


def _method(request: type[Q], response: type[R], *, idempotent: bool = True) -> Method[Q, R]:
    (service,) = request.DESCRIPTOR.file.services_by_name.values()  # type: ignore[attr-defined]
    path = f"/{service.full_name}/{request.__name__.removesuffix('Request')}"
    return Method(path, request, response, idempotent)


APPLY = _method(alert.ApplyAlertsRequest, alert.ApplyAlertsResponse)
MUTE = _method(alert.MuteAlertRuleRequest, alert.MuteAlertRuleResponse)
LIST = _method(alert.ListAlertsRequest, alert.ListAlertsResponse)
TEST = _method(alert.TestAlertRuleRequest, alert.TestAlertRuleResponse)
LIST_HISTORY = _method(alert.ListAlertHistoryRequest, alert.ListAlertHistoryResponse)
LIST_DESTINATIONS = _method(alert.ListAlertDestinationsRequest, alert.ListAlertDestinationsResponse)
LIST_SEARCHES = _method(saved.ListSavedSearchesRequest, saved.ListSavedSearchesResponse)
# A retry could notify twice, or fail because the first attempt has succeeded.
CREATE = _method(alert.ApplyAlertsRequest, alert.ApplyAlertsResponse, idempotent=False)
DELETE = _method(alert.DeleteAlertRuleRequest, alert.DeleteAlertRuleResponse, idempotent=False)
DELETE_DESTINATION = _method(
    alert.DeleteAlertDestinationRequest, alert.DeleteAlertDestinationResponse, idempotent=False
)
TEST_DESTINATION = _method(
    alert.TestAlertDestinationRequest, alert.TestAlertDestinationResponse, idempotent=False
)
SAVE_SEARCH = _method(saved.SaveSearchRequest, saved.SaveSearchResponse, idempotent=False)
DELETE_SEARCH = _method(
    saved.DeleteSavedSearchRequest, saved.DeleteSavedSearchResponse, idempotent=False
)
